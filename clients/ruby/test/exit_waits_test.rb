# frozen_string_literal: true

require_relative 'rig'

module Ticketing
  # REQ-SHUT-EXIT: tests how long the blocks that one `exit` unwinds wait for their releases.
  class ExitWaitsTest < Minitest::Test
    include Rig
    include Stubbing

    # Releases five tickets, and returns how long each wait was allowed to be. The block passes time.
    def limits_ns
      waits = ExitWaits.new
      error = SystemExit.new
      tickets = (1..5).map { |token| held("k#{token}", token:, lease: 3600) }
      with_stub(Clock, :now_ns, -> { @now }) do
        tickets.map do |ticket|
          waits.wait(ticket, error) do |wait_ns|
            @core.release_soon(ticket, Call.new, wait_ns, @now)
            sent
            yield ticket.release.id, wait_ns
            wait_ns
          end
        end
      end
    end

    def limits_ns_on_a_slow_link(answer)
      limits_ns do |request_id|
        @now += 300 * MS
        reply(answer, request_id:)
      end
    end

    def test_a_forked_process_awaits_each_answer_of_a_slow_server
      %i[released not_held].each do |answer|
        setup
        assert_equal [1000 * MS] * 5, with_stub(Process, :pid, Process.pid + 1) { limits_ns_on_a_slow_link(answer) }
      end
    end

    def test_in_the_main_process_answered_waits_share_the_second
      assert_equal [1000 * MS, 700 * MS, 400 * MS, 100 * MS, 1], limits_ns_on_a_slow_link(:released)
    end

    def test_a_silent_server_gets_one_second_and_then_time_for_each_write
      assert_equal([1000 * MS, 1, 1, 1, 1], limits_ns { |_, wait_ns| @now += wait_ns })
    end

    # A short reply timeout or a refused secret ends a wait early.
    def test_waits_that_end_early_without_an_answer_share_the_second
      limits = with_stub(Process, :pid, Process.pid + 1) { limits_ns { @now += 400 * MS } }
      assert_equal [1000 * MS, 600 * MS, 200 * MS, 1, 1], limits
    end
  end
end
