default: &default
  adapter: postgresql
  database: app
  username: app
  pool: 10
  checkout_timeout: 5
  connect_timeout: 5
  keepalives_idle: 10
  keepalives_interval: 5
  keepalives_count: 3

production:
  <<: *default
  host: db
  port: 5432

direct:
  <<: *default
  host: node-0,node-1
  port: 5433
  target_session_attrs: read-write
