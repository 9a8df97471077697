# frozen_string_literal: true

module Ticketing
  # Reads the secret and TLS files, and opens connections for the driver. Each attempt runs on its own
  # thread, because it can be slow.
  class Dialer
    # The time limit for connecting on the driver's thread, if Ruby can't start another one.
    WITHOUT_THREAD_NS = 500_000_000
    private_constant :WITHOUT_THREAD_NS

    # The block is called from any thread with the attempt's serial number and its result: a Stream
    # or an exception. `warn` is called from any thread with a line to log.
    def initialize(transport, secret_file, warn, &report)
      @transport = transport
      @files = { 'secret' => secret_file, 'TLS files' => transport.tls }.compact
      @unusable = {} # The kinds of file that the client has warned about, until they are usable again.
      @warn = warn
      @report = report
    end

    def connect(serial, endpoint, address)
      @thread = Threads.start('connect') { attempt(serial) { dial(endpoint, address) } }
      attempt(serial) { dial(endpoint, address, Clock.now_ns + WITHOUT_THREAD_NS) } unless @thread
    end

    # Abandons the current attempt.
    def stop
      @thread&.kill
      @thread = nil
    end

    private

    def dial(endpoint, address, deadline_ns = nil)
      @files.each { |what, files| read_again(what, files) }
      @transport.open(endpoint, address, deadline_ns)
    end

    def read_again(what, files)
      files.read_again
      @unusable.delete(what)
    rescue InvalidArgumentError => e
      @warn.call("#{e.message}; the client keeps the #{what} that it read last") unless @unusable[what]
      @unusable[what] = true
    end

    def attempt(serial)
      Threads.mark_io_thread
      result = yield
    rescue Exception => e # rubocop:disable Lint/RescueException
      result = e
    ensure
      Thread.handle_interrupt(Object => :never) do
        @report.call(serial, result || IOError.new('the attempt was interrupted'))
      end
    end
  end
end
