# frozen_string_literal: true

# A program written against commit 0985f19c. It must keep working, so don't change it.

require 'minitest/autorun'
require 'ticketing'

# That commit added no names, but accepts timeouts without a limit.
class UnlimitedTimeoutsTest < Minitest::Test
  def test_both_spellings_are_accepted
    [Float::INFINITY, :forever].each do |forever|
      client = Ticketing.connect(connect_for: forever, reply_timeout: forever)
      client.acquire('0985f19c/job', wait_timeout: forever) { |ticket| assert_predicate ticket.token, :positive? }
    ensure
      client&.close
    end
  end
end
