# frozen_string_literal: true

# A program written against commit e37a5199. It must keep working, so don't change it.

require 'minitest/autorun'
require 'ticketing'

# That commit added no names, but changed how a client closes.
class ClosingTest < Minitest::Test
  def test_closing_releases_the_key
    2.times do
      client = Ticketing.connect
      refute_nil client.try_acquire('e37a5199/job')
    ensure
      client&.close
    end
  end
end
