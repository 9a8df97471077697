require_relative "application"
require "sidekiq/api"

Rails.application.initialize!

# Enqueues the jobs of the test that SCENARIO names.
Sidekiq.on(:startup) do
  case ENV.fetch("SCENARIO")
  when "one at a time"
    job = ReportJob.set(ticketing: { key: "reports", limit: 1, lease: 2 })
    Thread.new { loop { Sidekiq::Queue.new.size.zero? ? job.perform_async : sleep(0.05) } }
  when "six jobs"
    next unless Sidekiq.redis { |redis| redis.incr("instances") } == 2

    3.times { [ReportJob.perform_async, ActiveReportJob.perform_later] }
  when "one job"
    ReportJob.perform_async
  when "impatient"
    ReportJob.set(ticketing: { key: "reports", wait_timeout: 0.5 }).perform_async
  end
end
