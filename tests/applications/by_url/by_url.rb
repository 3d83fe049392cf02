# `by_url.rb DRIVER SQL`: runs a statement at DATABASE_URL, with ActiveRecord's defaults.
require "active_record"

ActiveRecord::Base.establish_connection(ENV.fetch("DATABASE_URL"))
ActiveRecord::Base.connection.execute(ARGV[1])
