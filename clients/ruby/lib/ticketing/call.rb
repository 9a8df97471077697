# frozen_string_literal: true

module Ticketing
  # A pending call. Any thread or fiber can wait for its outcome, even if a fiber scheduler is in
  # use.
  class Call
    # The request that the core created for this call. The request is cancelled if the caller is
    # interrupted.
    attr_accessor :request
    attr_writer :dropped
    # The error, if the call has failed. Read it after {#outcome} has returned.
    attr_reader :error

    # Prepares for an outcome from another thread. Call it before that thread can reach the call.
    # With a relay, the relay wakes the caller, unless the call fails.
    def expect(relay = nil)
      @relay = relay
      @signal = Thread::Queue.new unless @settled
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
      @signal&.close
    end

    def outcome
      @signal&.pop
      @value
    end
  end
end
