require "bundler/setup"
require "rails"
require "active_job/railtie"
require "active_record/railtie" if ENV.key?("DATABASE_URL")

Bundler.require

# The smallest Rails application that can run the recipe. integrations/tests/test_sidekiq.py starts it.
class Reports < Rails::Application
  config.load_defaults Rails::VERSION::STRING.to_f
  config.root = File.expand_path("..", __dir__)
  config.eager_load = config.cache_classes = true
  config.logger = Logger.new($stdout)
  config.active_job.queue_adapter = :sidekiq
end
