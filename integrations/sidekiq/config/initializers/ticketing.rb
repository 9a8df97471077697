class Lock
  cattr_accessor :client, default: Ticketing.connect(lazy: true, wait_timeout: 10, logger: Sidekiq.logger)
  thread_cattr_accessor :ticket # Active Job would reset a CurrentAttributes in the middle of a test's job.
end

# Sidekiq stores a job's options as JSON, which has no durations, symbols or infinity.
class TicketingOptions
  def self.plain(options)
    times = options.symbolize_keys.slice(:lease, :wait_timeout).compact.transform_values do |time|
      %w[forever Infinity].include?(time.to_s) ? :forever : Float(time)
    end
    options.as_json.symbolize_keys.merge(times)
  end

  def call(_job, payload, _queue, _redis)
    payload["ticketing"] &&= self.class.plain(payload["ticketing"])
    yield
  end
end

class TicketingMiddleware
  def self.hold(options)
    return yield unless options

    options = TicketingOptions.plain(options)
    outer = Lock.ticket
    return yield if outer && outer.key == options[:key]

    Lock.client.acquire(options.delete(:key), **options) do |ticket|
      Lock.ticket = ticket
      yield
    ensure
      Lock.ticket = outer
    end
  end

  def call(_job, payload, _queue, &job)
    self.class.hold(payload["ticketing"], &job)
  end
end

# perform_inline runs the server's middleware in any process, and perform_now runs none.
add = proc do |config|
  config.client_middleware { |chain| chain.add TicketingOptions }
  config.server_middleware { |chain| chain.add TicketingMiddleware }
end
Sidekiq.configure_server(&add)
Sidekiq.configure_client(&add)
ActiveSupport.on_load(:active_job) do
  around_perform { |job, work| TicketingMiddleware.hold(job.class.get_sidekiq_options["ticketing"], &work) }
end
