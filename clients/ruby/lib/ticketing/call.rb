# frozen_string_literal: true

module Ticketing
  # A pending call. Any thread or fiber can wait for its outcome, even if a fiber scheduler is in
  # use.
  class Call
    include Opaque

    # Taken now, because a program's tests may replace it.
    SLEEP = Kernel.method(:sleep)
    # Ruby loses a wake-up that comes while the thread runs a trap, so a grant can be this late.
    LONGEST_SLEEP_S = 1
    private_constant :SLEEP, :LONGEST_SLEEP_S

    # The request that the core created for this call. The request is cancelled if the caller is
    # interrupted.
    attr_accessor :request
    attr_writer :abandoned
    # If there is a relay, it wakes the caller, unless the call fails.
    attr_writer :relay
    # Whether the call may wait for a key. Many threads do that at once, so they wake up less often.
    attr_writer :may_queue
    # The error, if the call has failed. Read it after {#outcome} has returned.
    attr_reader :error

    def initialize
      @signal = Thread::Queue.new
      @sleepers = Thread::ConditionVariable.new
    end

    def abandoned?
      @abandoned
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
      @sleepers.broadcast
    end

    # Waits for the result. A thread needs a timeout (see {Threads::RECHECK_S}), which `Queue#pop`
    # doesn't have in Ruby 3.1.
    def outcome
      @signal.pop if Fiber.current_scheduler
      seconds = @may_queue ? LONGEST_SLEEP_S : Threads::RECHECK_S
      until @signal.closed?
        @sleepers.wait(self, seconds)
        seconds = [4 * seconds, LONGEST_SLEEP_S].min
      end
      @value
    end

    # Stands in for `Mutex#sleep`, because neither a finalizer nor a trap can lock a mutex. The
    # condition variable calls this once it has listed the thread.
    def sleep(seconds)
      SLEEP.call(seconds) unless @signal.closed?
    end
  end
end
