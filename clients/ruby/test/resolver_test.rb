# frozen_string_literal: true

require_relative 'helper'

module Ticketing
  # REQ-URL-RESOLVE REQ-SHUT-ENDS: tests the driver's look-ups with a fake resolver.
  class ResolverTest < Minitest::Test
    include Connecting
    include Stubbing

    LOOPBACK = [Addrinfo.ip('127.0.0.1')].freeze

    def setup
      @began, @gate, @reports = Array.new(3) { Thread::Queue.new }
      @resolver = Resolver.new(Transport.new) { |*report| @reports << report }
    end

    def teardown
      @gate.close
      @resolver.close
    end

    def with_resolver(resolver, &block)
      with_stub(Addrinfo, :getaddrinfo, resolver) { with_timeout(&block) }
    end

    # Answers once the gate opens, and can't be killed until then, like a real look-up in Ruby 3.1.
    def stuck
      lambda do |*|
        Thread.handle_interrupt(Object => :never) { (@began << Thread.current) && @gate.pop }
        LOOPBACK
      end
    end

    def result_of(host)
      @resolver.look_up(host, 0, urgent: true)
      reported, result = @reports.pop
      assert_equal host, reported
      result
    end

    def lazy_client(&block)
      Ticketing.connect(TestServer.shared.url.sub('127.0.0.1', 'one.test'), lazy: true, logger: Logger.new(nil), &block)
    end

    def await_turn(client)
      turns = Thread::Queue.new
      client.send(:driver).post { turns << true }
      turns.pop
    end

    def test_only_a_canonical_address_is_no_name
      %w[127.0.0.1 255.249.199.10 ::1].each { |host| refute_predicate Endpoint.new(host, 1), :name? }
      %w[localhost 127.1 1.2.3.256 1.2.3.04 1.2.3.4.5].each { |host| assert_predicate Endpoint.new(host, 1), :name? }
      refute_predicate Endpoint.new(nil, nil, '/socket'), :name?
    end

    def test_a_look_up_outlives_its_attempt
      with_resolver(stuck) do
        lazy_client do |client|
          pinging = Thread.new { client.ping }
          @began.pop
          links = Thread::Queue.new
          client.send(:driver).post do |core, now_ns|
            core.link.drop_connection('the attempt is over', now_ns)
            core.link.reconnect_now(now_ns)
            links << core.link
          end
          link = links.pop
          TestServer.eventually('the next attempt waits') { link.awaits?('one.test') }
          @gate.close
          assert_nil pinging.value
          assert_empty @began
        end
      end
    end

    def test_every_failure_is_reported
      failures = { proc { raise SocketError } => SocketError, proc { [] } => SocketError,
                   proc { raise NoMemoryError } => NoMemoryError, proc { Thread.exit } => IOError }
      failures.each { |resolver, type| with_resolver(resolver) { assert_kind_of type, result_of('one.test') } }
      assert_empty @reports
    end

    def test_a_look_up_that_is_killed_before_it_runs_is_reported
      with_resolver(proc { sleep }) do
        before = Thread.list
        Thread.handle_interrupt(Driver::DEFERRED) { @resolver.look_up('one.test', 0, urgent: true) }
        (Thread.list - before).each(&:kill)
        assert_kind_of IOError, @reports.pop.last
      end
    end

    def test_without_a_thread_the_last_answer_or_a_failure_is_reported
      with_resolver(proc { LOOPBACK }) { result_of('one.test') }
      with_resolver(proc { flunk 'the caller was blocked' }) do
        with_stub(Threads, :start, nil) do
          assert_equal ['127.0.0.1'], result_of('one.test')
          assert_kind_of ThreadError, result_of('two.test')
        end
      end
    end

    def test_names_do_not_wait_for_each_other
      with_resolver(->(host, *) { host == 'one.test' ? stuck.call : LOOPBACK }) do
        @resolver.look_up('one.test', 0, urgent: false)
        @began.pop
        assert_equal ['127.0.0.1'], result_of('two.test')
      end
    end

    def test_a_look_up_fails_after_a_minute_and_its_answer_is_dropped
      minute_ns = 60 * Core::NS_PER_S
      with_resolver(stuck) do
        @resolver.look_up('one.test', 0, urgent: true)
        thread = @began.pop
        @resolver.on_time(@resolver.next_ns)
        assert_equal minute_ns, @resolver.next_ns
        @resolver.on_time(minute_ns - 1)
        assert_empty @reports
        @resolver.on_time(minute_ns)
        assert_equal 'the look-up did not end within 60 s', @reports.pop(true).last.message
        assert_equal NEVER, @resolver.next_ns
        @resolver.look_up('one.test', minute_ns, urgent: true)
        @began.pop
        @gate << true
        thread.join
        assert_empty @reports
        @gate.close
        assert_equal ['one.test', ['127.0.0.1']], @reports.pop
      end
    end

    def test_a_freeze_does_not_use_up_the_limit_of_a_look_up
      with_resolver(stuck) do
        @resolver.look_up('one.test', 0, urgent: true)
        @resolver.on_time(3600 * Core::NS_PER_S)
        @gate.close
        assert_equal ['one.test', ['127.0.0.1']], @reports.pop
      end
    end

    def test_a_client_connects_after_a_look_up_that_never_ends
      resolvers = [stuck]
      clock = Clock.method(:now_ns)
      skipped_ns = 0
      with_stub(Clock, :now_ns, -> { clock.call + skipped_ns }) do
        with_resolver(proc { resolvers.empty? ? LOOPBACK : resolvers.pop.call }) do
          lazy_client do |client|
            acquiring = Thread.new { client.acquire(name) { true } }
            @began.pop
            [50, 60].each do |seconds|
              skipped_ns = seconds * Core::NS_PER_S
              2.times { await_turn(client) } # The first turn may have read the clock already.
            end
            assert acquiring.value
          end
        end
      end
    end

    # Yields a client whose look-up is stuck, and the thread of that look-up.
    def with_stuck_client
      with_resolver(stuck) do
        lazy_client do |client|
          pinging = Thread.new { assert_raises(ClosedError) { client.ping } }
          yield client, @began.pop
          client.close
          pinging.join
        end
      end
    end

    def test_close_leaves_a_look_up_to_end_by_itself
      with_stuck_client do |client, look_up|
        client.close
        assert_predicate look_up, :alive?
        refute_predicate look_up, :pending_interrupt?
        @gate.close
        look_up.join
      end
    end

    def test_a_forked_child_does_not_wait_for_the_look_up_of_its_parent
      skip 'since Ruby 3.4, a fork waits for look-ups, so no child inherits one' if Process.is_a?(ForkWait)

      with_stuck_client do |client|
        child = fork do
          with_resolver(proc { LOOPBACK }) { exit!(client.acquire(name) { true }) }
        ensure
          exit!(false)
        end
        assert_predicate Process.wait2(child).last, :success?
      end
    end
  end
end
