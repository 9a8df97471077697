# frozen_string_literal: true

# A program written against commit 40144d1b. It must keep working, so don't change it.

require 'minitest/autorun'
require 'ticketing'

# That commit added no names, but changed how a wait times out.
class TimeoutTest < Minitest::Test
  def test_a_wait_for_a_held_key_times_out
    holder, waiting = Array.new(2) { Ticketing.connect }
    holder.acquire('40144d1b/job') do
      assert_raises(Ticketing::TimeoutError) { waiting.acquire('40144d1b/job', wait_timeout: 0.05) }
    end
  ensure
    [holder, waiting].compact.each(&:close)
  end
end
