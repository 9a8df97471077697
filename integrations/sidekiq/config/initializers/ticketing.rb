class Lock < ActiveSupport::CurrentAttributes
  attribute :ticket
end

class TicketingMiddleware
  CLIENT = Ticketing.connect(lazy: true, wait_timeout: 10, logger: Sidekiq.logger)

  def call(_job, payload, _queue)
    return yield unless payload["ticketing"]

    options = payload["ticketing"].symbolize_keys
    CLIENT.acquire(options.delete(:key), **options) do |ticket|
      Lock.set(ticket: ticket) { yield }
    end
  end
end

Sidekiq.configure_server do |config|
  config.server_middleware { |chain| chain.add TicketingMiddleware }
end
