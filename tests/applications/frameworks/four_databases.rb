# Connects to each production database as Rails resolves it, and prints its name.
require "active_record"
require "active_record/database_configurations"

# The shape that `rails new --database postgresql` generates since Rails 8.
own = { "adapter" => "postgresql", "database" => "app_production", "username" => "app" }
others = %w[cache queue cable].to_h { |name| [name, own.merge("database" => "app_production_#{name}")] }
ENV["RAILS_ENV"] = "production"
all = ActiveRecord::DatabaseConfigurations.new("production" => { "primary" => own, **others })

all.configs_for(env_name: "production").each do |config|
  ActiveRecord::Base.establish_connection(config)
  ActiveRecord::Base.connection.execute("CREATE TABLE IF NOT EXISTS entries ()")
  puts ActiveRecord::Base.connection.current_database
end
