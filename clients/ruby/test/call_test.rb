# frozen_string_literal: true

require_relative 'helper'

module Ticketing
  # Tests how often a waiting thread wakes up by itself.
  class CallTest < Minitest::Test
    # Returns the timeouts of a call's first seven sleeps.
    def timeouts(may_queue:)
      found = []
      call = Call.new
      call.may_queue = may_queue
      call.define_singleton_method(:sleep) { |seconds| settle(nil, nil) if (found << seconds).size == 7 }
      call.outcome
      found
    end

    def test_a_thread_that_waits_for_a_key_notices_a_lost_wake_up_within_a_second
      assert_equal [1] * 7, timeouts(may_queue: true)
    end

    def test_a_thread_that_waits_for_another_reply_wakes_up_every_second
      assert_equal [0.01, 0.04, 0.16, 0.64, 1, 1, 1], timeouts(may_queue: false)
    end
  end
end
