# frozen_string_literal: true

module Ticketing
  # Limits how long a block that is left early waits for its release. All the blocks that one exit,
  # signal or kill unwinds share that time, so that a missing server delays an exit only once.
  #
  # A wait that ends with an answer doesn't count. Only an answer proves delivery, because the kernel
  # drops what it hasn't sent yet if the process ends with `exit!`.
  class ExitWaits
    LIMIT_NS = Constants::CLIENT_RELEASE_BOUND_MS_MIN * Core::NS_PER_MS
    # Any wait above 0 lasts until the driver's next turn, so the release is written first.
    SHORTEST_NS = 1
    private_constant :LIMIT_NS, :SHORTEST_NS

    def initialize
      @left_ns = ObjectSpace::WeakMap.new # By the exception, or the thread that is being killed.
    end

    # Yields the nanoseconds that a block may wait for the release of `held`. `error` is the exception
    # that has ended the block, if any.
    def wait(held, error)
      return yield LIMIT_NS unless (cause = exit_cause(error))

      left_ns = @left_ns[cause] || LIMIT_NS
      began_ns = Clock.now_ns
      begin
        yield left_ns
      ensure
        @left_ns[cause] = [left_ns - (Clock.now_ns - began_ns), SHORTEST_NS].max unless held.release_answered
      end
    end

    private

    def exit_cause(error)
      return error if error.is_a?(SystemExit) || error.is_a?(SignalException)

      Thread.current if Unwinding.killed?
    end
  end
end
