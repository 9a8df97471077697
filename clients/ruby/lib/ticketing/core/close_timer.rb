# frozen_string_literal: true

module Ticketing
  # Decides when `close` gives up (REQ-SHUT-BOUND). It counts in short ticks, because only a late alarm
  # shows that the client couldn't run.
  class CloseTimer
    RUNNING_NS = Constants::CLIENT_CLOSE_TIMEOUT_MS * 1_000_000
    TOTAL_NS = 5 * RUNNING_NS
    TICK_NS = 20_000_000
    private_constant :RUNNING_NS, :TOTAL_NS, :TICK_NS

    def initialize(now_ns)
      @called_ns = @ticked_ns = now_ns
      @left_ns = RUNNING_NS
      @failed_rounds = 0
    end

    def round_failed
      @failed_rounds += 1
    end

    # Counts the time since the last tick. Returns when the next is due, or nil if the time is up.
    def tick(now_ns)
      passed_ns = now_ns - @ticked_ns
      @ticked_ns = now_ns
      @left_ns -= passed_ns > 2 * TICK_NS ? TICK_NS : passed_ns
      @after_stall_ns ||= now_ns + @left_ns if passed_ns >= RUNNING_NS
      end_ns = [now_ns + @left_ns, limit_ns].min
      [now_ns + TICK_NS, end_ns].min if now_ns < end_ns
    end

    private

    # The first round may have begun before `close`, while the server was still down.
    def limit_ns
      [@called_ns + (@failed_rounds > 1 ? RUNNING_NS : TOTAL_NS), *@after_stall_ns].max
    end
  end
end
