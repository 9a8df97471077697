# frozen_string_literal: true

# A program written against commit ff24fa34. It must keep working, so don't change it.

require 'minitest/autorun'
require 'ticketing'

# Uses `ended_by_server?` and `as_json`, which that commit added.
class TimeoutsAndJsonTest < Minitest::Test
  KEY = 'ff24fa34/job'

  def timeout_of(client)
    assert_raises(Ticketing::TimeoutError) { client.acquire(KEY, wait_timeout: 2) }
  end

  def test_a_server_ends_the_wait_for_a_held_key
    Ticketing.connect do |holder|
      holder.acquire(KEY) do
        Ticketing.connect { |other| assert_predicate timeout_of(other), :ended_by_server? }
      end
    end
  end

  def test_no_server_ends_the_wait_in_an_outage
    Ticketing.connect('ticketing+unix:///nonexistent/ff24fa34', lazy: true) do |client|
      refute_predicate timeout_of(client), :ended_by_server?
    end
  end

  def test_clients_and_tickets_have_json
    Ticketing.connect do |client|
      refute client.as_json.fetch('closed')
      client.acquire(KEY) do |ticket|
        assert_equal [KEY, ticket.token, false], ticket.as_json.values_at('key', 'token', 'lost')
      end
    end
  end
end
