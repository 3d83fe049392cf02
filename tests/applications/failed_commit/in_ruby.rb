# ActiveRecord fails a COMMIT and goes on: `in_ruby.rb HOST PORT`.
require "active_record"

LOOK = "SELECT current_setting('application_name') || ' ' || count(*) FROM child"

class Parent < ActiveRecord::Base
  self.table_name = "parent"
end

class Child < ActiveRecord::Base
  self.table_name = "child"
end

host, port = ARGV
ActiveRecord::Base.establish_connection(
  adapter: "postgresql", host: host, port: port, database: "app", username: "app"
)
ActiveRecord::Base.with_connection do |db|
  db.execute("SET application_name = 'marked'")
  begin
    Child.transaction do
      Child.create!(parent: 1)
      puts "inserted"
    end
  rescue ActiveRecord::InvalidForeignKey => error
    puts error.cause.result.error_field(PG::PG_DIAG_SQLSTATE)
  end
  puts db.select_value(LOOK)
  Child.transaction do
    Child.create!(parent: 2)
    Parent.create!(id: 2)
  end
end
