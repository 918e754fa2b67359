# A Rails application on Debian's packages. The test adds the files of docs/guides/rails.md.
require "logger"
require "rails"
require "action_controller/railtie"
require "action_mailer/railtie"
require "active_job/railtie"
require "active_record/railtie"

class Shop < Rails::Application
  config.root = File.expand_path("..", __dir__)
  config.load_defaults Rails::VERSION::STRING.to_f
  config.eager_load = false
  config.cache_classes = true
  config.secret_key_base = "k" * 64
  config.logger = Logger.new("app.log")
  config.force_ssl = true
  config.hosts << "shop.example.com"
  config.i18n.available_locales = %i[en de]
  config.action_mailer.delivery_method = :test
  # The guide's lines go here.
  config.active_job.queue_adapter = :async if ENV["IN_PROCESS"]

  routes.append { match "*path", to: proc { [200, {}, ["the home page"]] }, via: :all }
end

Shop.initialize!
require_relative "../jobs"
