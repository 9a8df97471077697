# frozen_string_literal: true

module Ticketing
  # Limits how long a block that is left early waits for its release. All the blocks that one exit,
  # signal or kill unwinds share that time, so that a missing server delays an exit only once.
  class ExitWaits
    LIMIT_NS = Constants::CLIENT_RELEASE_BOUND_MS_MIN * Core::NS_PER_MS
    private_constant :LIMIT_NS

    def initialize
      @left_ns = ObjectSpace::WeakMap.new # By the exception, or the thread that is being killed.
    end

    # Yields the nanoseconds that a block may wait. `error` is the exception that has ended it, if any.
    def wait(error)
      return yield LIMIT_NS unless (cause = exit_cause(error))

      left_ns = @left_ns[cause] || LIMIT_NS
      began_ns = Clock.now_ns
      begin
        yield left_ns
      ensure
        @left_ns[cause] = [left_ns - (Clock.now_ns - began_ns), 0].max
      end
    end

    private

    def exit_cause(error)
      return error if error.is_a?(SystemExit) || error.is_a?(SignalException)

      Thread.current if Unwinding.killed?
    end
  end
end
