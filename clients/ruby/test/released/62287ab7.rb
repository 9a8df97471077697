# frozen_string_literal: true

# A program written against commit 62287ab7. It must keep working, so don't change it.

require 'minitest/autorun'
require 'ticketing'
require 'timeout'

# That commit added no names, but changed how connecting is interrupted.
class ConnectingTest < Minitest::Test
  def test_a_program_connects_after_an_interrupted_attempt
    assert_raises(Timeout::Error) do
      Timeout.timeout(0.2) { Ticketing.connect('ticketing+unix:///nonexistent/62287ab7', connect_for: 60) }
    end
    client = Ticketing.connect
    refute_nil client.try_acquire('62287ab7/job')
  ensure
    client&.close
  end
end
