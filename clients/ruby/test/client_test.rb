# frozen_string_literal: true

require_relative 'helper'
require 'stringio'

module Ticketing
  # End-to-end tests of the client against a real server.
  class ClientTest < Minitest::Test
    include Connecting

    # The slow checks repeat the stress tests more often.
    REPEATS = Integer(ENV.fetch('TEST_REPEATS', 1))

    def test_a_block_holds_the_ticket_and_its_value_is_returned
      connect do |client|
        value = client.acquire('value') do |ticket|
          assert_equal ['value', ['value'], false], [ticket.key, ticket.keys, ticket.lost?]
          assert_nil client.try_acquire('value')
          assert_operator ticket.remaining, :<, 30
          :value
        end
        assert_equal :value, value
        assert_equal 1, client.try_acquire('value') { 1 }
        assert_raises(HeldError) { client.acquire('a') { client.acquire('a', wait_timeout: 0) } }
      end
      expect_empty
    end

    def test_an_interrupted_block_releases
      connect do |client|
        assert_raises(Timeout::Error) { Timeout.timeout(UNIT_S) { client.acquire('out') { sleep } } }
        holds = Thread::Queue.new
        thread = Thread.new { client.acquire('out') { (holds << true) && sleep } }
        holds.pop
        thread.kill.join
        expect_empty
      end
    end

    # REQ-SCOPE-REPORT REQ-LOST-ONCE: if a ticket is lost inside an `acquire` block, its `on_lost`
    # callback runs once and `acquire` raises LostError.
    def test_a_lost_ticket_is_reported
      connect do |client|
        reasons = Thread::Queue.new
        error = assert_raises(LostError) do
          client.acquire('lost') do |ticket|
            release_from_other_client(ticket.on_lost { |reason| reasons << reason })
            reasons << reasons.pop
            assert_predicate ticket, :lost?
          end
        end
        assert_equal error.reason, reasons.pop
        assert_includes %i[not_held other_client], error.reason
        assert_empty reasons
      end
    end

    # REQ-SHUT-LOST: closing the client notifies every holder that its ticket is lost, even if an
    # earlier holder's callback is slow.
    def test_close_notifies_every_holder_of_the_loss
      told = Thread::Queue.new
      connect do |client|
        2.times do |number|
          client.acquire("close-#{number}").on_lost do |reason|
            sleep 1.1 # Events of a closed client are dropped after a second.
            told << reason
          end
        end
      end
      TestServer.eventually('both know') { told.size == 2 }
      assert_equal %i[closed closed], [told.pop, told.pop]
      expect_empty
    end

    # REQ-STOP-CLEAN: if `Timeout.timeout` interrupts an acquire call, the request is removed from
    # the server's queue.
    def test_a_timeout_around_acquire_leaves_the_queue
      connect do |client|
        client.acquire('timeout') do
          assert_raises(Timeout::Error) { Timeout.timeout(UNIT_S) { client.acquire('timeout') } }
          client.ping
          TestServer.eventually('nobody waits') { TestServer.shared.status['waiters'].zero? }
        end
        expect_empty
      end
    end

    # REQ-STOP-CLEAN: interrupting an acquire just as it is granted leaves no ticket or waiter
    # behind.
    def test_interrupts_that_race_with_the_grant_leave_no_ticket
      connect do |client|
        (100 * REPEATS).times do |number|
          thread = Thread.new { client.acquire('cancelled') }
          thread.report_on_exception = false
          sleep((number % 20) / 20_000.0)
          thread.raise(Interrupt)
          begin
            thread.value.release
          rescue Interrupt
            nil
          end
        end
        expect_empty
        client.acquire('cancelled', wait_timeout: TestServer::PATIENCE_S).release
      end
    end

    # Interrupts the block's call before the client's thread has begun it.
    def interrupt(client, &block)
      gate = Thread::Queue.new
      client.send(:driver).post { gate.pop }
      Thread.handle_interrupt(IOError => :never) do
        Thread.current.raise(IOError)
        assert_raises(IOError) { Thread.handle_interrupt(IOError => :on_blocking, &block) }
      end
    ensure
      gate.close
    end

    # REQ-SCOPE-UNTIED
    def test_an_interrupted_release_goes_ahead
      connect do |client|
        ticket = client.acquire(name)
        interrupt(client) { ticket.release }
        assert_equal 0, client.inspect(name).holder_count
      end
    end

    def test_an_interrupted_close_goes_ahead
      connect do |client|
        ticket = client.acquire(name)
        interrupt(client) { client.close }
        assert_raises(ClosedError) { client.ping }
        assert_equal :closed, ticket.lost_reason
      end
    end

    def test_interrupts_at_any_moment_leave_the_client_usable
      connect do |client|
        kept = client.acquire("#{name}-kept")
        100.times do |number|
          thread = Thread.new { loop { client.acquire(name) { nil } } }
          sleep((number % 20) / 10_000.0)
          thread.kill.join
        end
        assert(with_timeout { client.acquire(name) { true } })
        assert_nil kept.release
      end
    end

    # REQ-CONN-CALLERS REQ-ORDER-HANDON: 100 threads can share one client. Together they acquire and
    # release locks many times, and the counters protected by those locks lose no updates.
    def test_a_hundred_threads_acquire_and_release_many_times
      counts = Hash.new(0)
      connect do |client|
        threads = Array.new(100) do |number|
          Thread.new { (10 * REPEATS).times { client.acquire("pair-#{number % 10}") { counts[number % 10] += 1 } } }
        end
        threads.each(&:join)
      end
      assert_equal [100 * REPEATS] * 10, counts.values
      expect_empty
    end

    # REQ-RESEND-ONCE: if the server is killed while callers are waiting, each call still completes
    # exactly once.
    def test_a_hundred_waiting_acquires_survive_a_server_restart
      folder = socket_folder
      server = TestServer.new('--listen', "unix:#{folder}/socket")
      connect(server) do |client|
        first = client.acquire('queue')
        done = Thread::Queue.new
        threads = Array.new(100) { Thread.new { client.acquire('queue', lease: 30) { done << 1 } } }
        TestServer.eventually('all wait') { server.status['waiters'] == 100 }
        server.kill
        server.start_again
        begin
          first.release
        rescue LostError
          nil # The server forgot it.
        end
        threads.each { |thread| assert thread.join(TestServer::PATIENCE_S) }
        assert_equal 100, done.size
      end
      expect_empty(server)
    ensure
      server&.kill
      FileUtils.remove_entry(folder)
    end

    # REQ-SHUT-ENDS: opening and closing many clients leaks no threads or file descriptors.
    def test_many_clients_leave_nothing_behind
      connect(&:ping)
      counts = -> { [Thread.list.size, descriptor_count] }
      before = counts.call
      workers = Array.new(20) { Thread.new { (5 * (REPEATS**2)).times { connect(&:ping) } } }
      workers.each(&:join)
      TestServer.eventually('threads and descriptors are gone') do
        counts.call.zip(before).all? do |now, then_|
          now <= then_
        end
      end
    end

    # REQ-FORK-NEW REQ-FORK-SOCKET REQ-FORK-TICKETS: in a forked child, the inherited client acts as
    # a new client. The parent's connection and tickets are unaffected.
    def test_a_fork_gets_a_client_of_its_own
      connect do |client|
        ticket = client.acquire('parent')
        child = fork do
          ticket.release
          exit! 1
        rescue ClosedError
          exit!(client.try_acquire('parent').nil? && client.acquire('child') { true } ? 0 : 2)
        end
        assert_equal 0, Process.wait2(child).last.exitstatus
        client.ping
        assert_nil ticket.release
      end
    end

    # REQ-TICKET-REACH: if a held ticket is garbage-collected, the client logs a warning and lets
    # the lease expire.
    def test_a_forgotten_ticket_ends_with_its_lease
      output = StringIO.new
      Ticketing.connect(TestServer.shared.url, logger: Logger.new(output)) do |client|
        Thread.new { client.acquire('forgotten', lease: 60 * UNIT_S) && nil }.join
        TestServer.eventually('the key is free') do
          GC.start
          client.try_acquire('forgotten')&.release
          output.string.include?('dropped without a release')
        end
        client.acquire('forgotten', wait_timeout: TestServer::PATIENCE_S).release
      end
    end

    # REQ-EVENT-HOOK REQ-EVENT-APART: an event hook that is slow and raises exceptions does not
    # disrupt the client, and still receives events in order.
    def test_a_slow_and_failing_hook_delays_nothing
      seen = []
      hook = lambda do |event|
        sleep UNIT_S
        seen << event.kind
        raise 'the hook fails'
      end
      connect(on_event: hook) { |client| client.acquire('hook') { nil } }
      TestServer.eventually('all events came') { seen == %i[connected granted released disconnected] || seen.size == 3 }
      assert_equal %i[connected granted released], seen.first(3)
    end

    # REQ-CONNECT-NEVER REQ-ERROR-CAUSE: if no server is reachable, connecting raises an error that
    # lists each endpoint. The error's `cause` is the underlying OS error.
    def test_connecting_with_no_server_names_each_endpoint_and_the_cause
      error = assert_raises(ConnectionError) { Ticketing.connect('ticketing://127.0.0.1:1,localhost:1') }
      assert_match(/127\.0\.0\.1:1: connection refused.*localhost:1 \(/, error.message)
      assert_instance_of Errno::ECONNREFUSED, error.cause
      assert_raises(ClosedError) { connect.tap(&:close).ping }
    end

    # REQ-SHUT-ENDS: abandoning a connection attempt closes its socket immediately, without waiting
    # for garbage collection.
    def test_a_killed_attempt_leaves_no_socket
      listener = TCPServer.new('127.0.0.1', 0)
      listener.listen(0)
      address = listener.local_address
      fillers = Array.new(3) { Socket.new(:INET, :STREAM) } # These fill the listen backlog.
      fillers.each { |socket| socket.connect_nonblock(address, exception: false) }
      GC.disable
      before = descriptor_count
      attempt = Thread.new { Transport.new.open(Endpoint.new('127.0.0.1', address.ip_port)) }
      TestServer.eventually('the attempt waits') { descriptor_count > before && attempt.stop? }
      attempt.kill.join
      assert_equal before, descriptor_count
    ensure
      GC.enable
      [listener, *fillers].each(&:close)
    end

    def test_the_client_connects_over_ipv6
      server = TestServer.new('--listen', '[::1]:0')
      connect(server) { |client| assert client.acquire('six') { true } }
    ensure
      server&.kill
    end
  end
end
