# frozen_string_literal: true

require_relative 'helper'
require 'stringio'

module Ticketing
  # Tests the first connection.
  class OpeningTest < Minitest::Test
    include Connecting
    include Stubbing

    def test_refused_socket_options_are_ignored
      server = TestServer.shared
      refused = 0
      socket = Socket.new(:INET, :STREAM)
      socket.define_singleton_method(:setsockopt) do |*|
        refused += 1
        raise Errno::ENOPROTOOPT
      end
      with_stub(Socket, :new, socket) { Transport.new.open(Urls.parse(server.url).first.first).close }
      assert_equal Socket.const_defined?(:TCP_USER_TIMEOUT) ? 2 : 1, refused
    end

    def test_a_timeout_in_a_later_round_logs_the_failure
      assert_match(/WARN.*first:1.*no such name/, time_out_second_attempt('ticketing://first:1'))
    end

    def test_a_timeout_in_the_first_round_logs_the_failure
      assert_match(/WARN.*first:1.*no such name/, time_out_second_attempt('ticketing://first:1,second:1'))
    end

    private

    # Interrupts `connect` during its second lookup of a name, and returns the log.
    def time_out_second_attempt(url)
      output = StringIO.new
      connecting = Thread.current
      lookups = 0
      gate = Thread::Queue.new
      resolver = lambda do |*|
        raise SocketError, 'no such name' unless (lookups += 1) == 2

        connecting.raise(Timeout::Error)
        gate.pop
      end
      with_stub(Addrinfo, :getaddrinfo, resolver) do
        assert_raises(Timeout::Error) { Ticketing.connect(url, connect_for: :forever, logger: Logger.new(output)) }
      end
      TestServer.eventually('a line is logged') { !output.string.empty? }
      output.string
    ensure
      gate.close # A later fork would wait for the look-up.
    end
  end
end
