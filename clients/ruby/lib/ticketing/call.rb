# frozen_string_literal: true

module Ticketing
  # A pending call. Any thread or fiber can wait for its outcome, even if a fiber scheduler is in
  # use.
  class Call
    # The request that the core created for this call. The request is cancelled if the caller is
    # interrupted.
    attr_accessor :request
    attr_writer :dropped
    # If there is a relay, it wakes the caller, unless the call fails.
    attr_writer :relay
    # The error, if the call has failed. Read it after {#outcome} has returned.
    attr_reader :error

    def initialize
      @signal = Thread::Queue.new
    end

    def dropped?
      @dropped
    end

    def settle(value, error)
      return if @settled

      @value = value
      @error = error
      @settled = true
      @relay && !error ? @relay.add(self) : signal
    end

    # Wakes the caller.
    def signal
      @signal.close
    end

    def outcome
      @signal.pop
      @value
    end
  end
end
