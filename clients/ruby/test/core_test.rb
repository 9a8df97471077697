# frozen_string_literal: true

require_relative 'rig'

module Ticketing
  # Tests the core with a scripted server and a manually advanced clock.
  class CoreTest < Minitest::Test
    include Rig

    # REQ-DEFAULT-LEASE REQ-TICKET-EXPIRY: by default, a ticket has a 30 s lease, which the client
    # renews after 10 s.
    def test_a_ticket_is_renewed_after_a_third_of_its_lease
      ticket = held
      assert_equal @now + (30_000 * MS * 998 / 1000), ticket.expires_ns
      @now += 9_999 * MS
      @core.on_time(@now)
      assert_empty(sent.map(&:first) - ['ping'])
      @now += MS
      @core.on_time(@now)
      assert_equal [['extend', { request_id: 2, token: 7, lease_ms: 30_000, key: 'k' }]], sent
    end

    # REQ-SERVICE-SINGLE
    def test_among_several_endpoints_a_single_server_counts_as_failed
      start('ticketing://one:1,two:2')
      @core.open(call = Call.new, @now)
      2.times { connect(role: Constants::ROLE_STANDALONE) }
      error = outcome(call)
      assert_instance_of ConnectionError, error
      assert_match(/one:1: it is a single server.*two:2: it is a single server/, error.message)
    end

    def test_a_single_server_gets_no_request_and_the_next_endpoint_is_used
      start('ticketing://one:1,two:2')
      acquire
      connect(role: Constants::ROLE_STANDALONE)
      assert_empty sent
      connect(role: Constants::ROLE_LEADER)
      assert_equal [['acquire'], 'two:2', []], [sent.map(&:first), @core.link.endpoint.to_s, warnings]
    end

    # REQ-DEFAULT-FIXED
    def test_only_auto_extend_turns_renewal_off
      [[{}, { lease: 3 }, true], [{ lease: 3 }, {}, true], [{}, { lease: 3, auto_extend: false }, false],
       [{ auto_extend: false }, { lease: 3 }, false],
       [{ auto_extend: false }, { lease: 3, auto_extend: true }, true]].each do |defaults, options, renewed|
        start('ticketing://one:1', **defaults)
        connect
        held(**options)
        advance(1000)
        assert_equal renewed ? ['extend'] : [], sent.map(&:first), [defaults, options].inspect
      end
    end

    # REQ-LOST-EXPIRED REQ-SCOPE-EXPIRED REQ-BOUND-LATE: a ticket with a fixed lease is lost when
    # the lease expires. Releasing the ticket afterwards still sends a request, but the call reports
    # the loss.
    def test_a_ticket_without_renewal_is_lost_at_its_expiry_and_still_released
      ticket = held(lease: 1, auto_extend: false)
      @now += 998 * MS
      @core.on_time(@now)
      assert ticket.lost?(@now)
      call = Call.new
      @core.tickets.release(ticket, call, @now)
      assert_equal ['release'], sent.map(&:first)
      reply(:released, request_id: 2)
      assert_equal :expired, outcome(call).reason
    end

    def test_a_release_after_the_client_has_closed_returns
      old = held(lease: 1, auto_extend: false)
      _, request = acquire('new', lease: 100)
      sent
      reply(:granted, request_id: request.id, token: 8, waited_ms: 0)
      [old, request.ticket].each do |ticket| # A minute later, the core forgets the first.
        @now = ticket.expires_ns
        assert @core.tickets.mark_lost_if_expired(ticket, @now)
      end
      @core.close(Call.new, @now)
      call = Call.new
      @core.tickets.release(old, call, @now)
      assert_equal :expired, outcome(call).reason
    end

    # REQ-BOUND-UNSENT REQ-BOUND-CANCEL: when an acquire call is interrupted, the client sends a
    # cancel request only if it has already sent the acquire request.
    def test_an_interrupted_acquire_is_cancelled_if_it_was_sent
      _, unsent = acquire
      @core.abandon(unsent, @now)
      assert_empty sent
      _, request = acquire
      sent
      @core.abandon(request, @now)
      assert_equal [['cancel', { request_id: 3, acquire_id: 2, key: 'k' }]], sent
    end

    # REQ-STOP-READ: if an acquire call is interrupted after its grant has arrived, the client
    # releases the ticket.
    def test_an_interrupt_after_the_grant_releases_the_ticket
      call, request = acquire
      sent
      reply(:granted, request_id: 1, token: 7, waited_ms: 0)
      assert_equal 7, outcome(call).token
      @core.abandon(request, @now)
      assert_equal [['release', { request_id: 2, token: 7, key: 'k' }]], sent
      @core.abandon(request, @now)
      assert_empty sent
    end

    # REQ-RESEND-ALL REQ-RESEND-CHECK: after reconnecting, the client resends its unanswered
    # requests and checks that its tickets are still held.
    def test_pending_requests_are_resent_after_a_reconnect
      held
      waiting = acquire('other').last
      before = sent
      drain
      @core.disconnected(@core.link.serial, ConnectionError.new('gone'), @now)
      @now = @core.next_ns
      @core.on_time(@now)
      connect
      assert_equal [*before, ['extend', { request_id: 3, token: 7, lease_ms: 30_000, key: 'k' }]], sent
      reply(:granted, request_id: waiting.id, token: 8, waited_ms: 0)
      assert_equal [7, 8], @core.tickets.in_order.map(&:token)
    end

    # REQ-HOSTILE-REPLY: the client disconnects if the server replies twice to the same request.
    def test_a_duplicate_reply_drops_the_connection
      held
      drain
      reply(:granted, request_id: 1, token: 8, waited_ms: 0)
      assert_equal 1, drain.grep(Effects::Disconnect).size
      refute_predicate @core.link, :ready?
    end

    # REQ-SHUT-ORDER REQ-SHUT-BOUND: when the client closes, it sends its cancel and release
    # requests in one batch, then waits at most a second for the replies.
    def test_close_writes_everything_at_once_and_waits_a_second
      acquire('waits')
      ticket = held
      closed = Call.new
      @core.close(closed, @now)
      assert_equal :closed, ticket.lost_reason # REQ-SHUT-LOST
      assert_equal %w[cancel release], sent.map(&:first)
      drain
      advance(1000)
      assert_equal 1, drain.grep(Effects::CoreClosed).size
    end

    def tick
      @core.on_time(@now = @core.next_ns)
    end

    def disconnect
      @core.disconnected(@core.link.serial, ConnectionError.new('gone'), @now)
    end

    # Answers the lookup of a host name, and returns the address that the client tries first.
    def resolve(*addresses)
      @core.link.resolving(@core.link.serial, @now)
      @core.on_time(@now += 5_000 * MS)
      @core.resolved(@core.link.endpoint.host, addresses, @now)
      drain.grep(Effects::ConnectTo).last.address
    end

    # REQ-CONNECT-ADDRESSES REQ-URL-RESOLVE
    def test_the_next_address_is_tried_after_a_silent_one
      disconnect
      assert_equal '192.0.2.1', resolve('192.0.2.1', '192.0.2.2')
      assert_equal @now + (1_000 * MS), @core.next_ns
      tick
      assert_equal '192.0.2.2', drain.grep(Effects::ConnectTo).last.address
      connect
      disconnect
      tick
      assert_equal '192.0.2.1', resolve('192.0.2.2', '192.0.2.1')
    end

    # REQ-CONNECT-EXTRA
    def test_reaching_a_follower_causes_an_extra_round
      disconnect
      30.times do
        connect(role: 2, leader: 'one:1')
        assert_equal @now + (50 * MS), @core.next_ns
        tick
      end
      assert_empty warnings
      connect(role: 2, leader: 'one:1')
      assert_match(/a follower/, warnings.last)
    end

    # REQ-SHUT-OFFLINE
    def test_close_reconnects_to_release
      held
      disconnect
      @core.close(Call.new, @now)
      connect
      assert_equal ['release'], sent.map(&:first)
    end

    # REQ-ERROR-OUTAGE
    def test_a_timeout_says_whether_a_server_answered
      { held: 0, frozen: 0, reconnecting: 1, dead: 3 }.each do |state, failures|
        setup
        call, request = acquire(wait_timeout: 1)
        sent
        reply(:timed_out, request_id: request.id) if state == :held
        failures.times do
          @core.disconnected(@core.link.serial, ConnectionError.new('refused'), @now)
          advance(200)
        end
        advance(5000)
        error = outcome(call)
        assert_equal :timeout, error.kind
        assert_equal state != :held, error.message.include?('no server answered'), error.message
        assert_equal state == :held, error.ended_by_server?
      end
    end

    # REQ-BOUND-RELEASE REQ-BOUND-QUEUED
    def test_an_unanswered_release_returns_after_the_reply_timeout
      call = Call.new
      @core.tickets.release(held(lease: 600), call, @now)
      @core.on_time(@now += 10_000 * MS)
      assert_equal [[call, nil, nil]], drain.grep(Effects::Settled).map(&:to_a)
      assert_predicate @core.requests.in_order.last, :cleanup?
    end

    # REQ-EVENT-OWNKEY
    def test_a_long_wait_for_a_key_that_the_client_holds_is_logged_once
      held(lease: 600)
      acquire
      assert_empty warnings
      2.times { @core.on_time(@now += 10_000 * MS) }
      assert_equal 1, warnings.grep(/holds itself/).size
    end

    # REQ-EVENT-LONGWAIT
    def test_a_key_is_logged_again_once_its_long_waits_have_ended
      disconnect
      connect(keepalive_s: 3600)
      [1, 2].each do |count|
        requests = Array.new(2) { acquire.last }
        advance(11_000)
        @core.abandon(requests.shift, @now)
        requests << acquire.last
        advance(11_000)
        assert_equal count, warnings.size
        requests.each { |request| @core.abandon(request, @now) }
      end
    end

    # Counts the method and block calls while tickets expire, callers wait long, and the client closes.
    def steps_per_caller(count, limit)
      start('ticketing://one:1')
      connect(keepalive_s: 3600)
      (1..count).each { |token| held(token:, limit: count, lease: token.odd? ? 5 : 100) }
      last_id = Array.new(count) { acquire(limit:).last.id }.last
      sent
      steps = 0
      TracePoint.new(:call, :b_call) { steps += 1 }.enable(target_thread: Thread.current) do
        advance(11_000)
        @core.close(nil, @now)
        @core.take_output(@now)
        (1..count / 2).each { |number| reply(:released, request_id: last_id + number) }
      end
      steps / count
    end

    # REQ-HOST-COST
    def test_the_work_for_a_caller_does_not_grow_with_the_backlog
      [nil, 2].each { |limit| assert_operator steps_per_caller(1600, limit), :<, 1.5 * steps_per_caller(100, limit) }
    end

    # REQ-LOST-ONCE: rescheduling an alarm replaces its previous deadline.
    def test_a_deadline_can_be_moved_or_cleared
      deadlines = Deadlines.new
      alarms = Array.new(3) { Class.new { include Alarm }.new }
      alarms.zip([3, 1, 1]) { |alarm, due_ns| deadlines.set(alarm, due_ns) }
      deadlines.set(alarms[1], 2)
      deadlines.clear(alarms[2])
      assert_nil deadlines.pop_due(1)
      assert_equal [alarms[1], alarms[0], nil], Array.new(3) { deadlines.pop_due(5) }
    end

    def test_many_deadlines_keep_their_order
      deadlines = Deadlines.new
      random = Random.new(1)
      alarms = Array.new(3000) { Object.new.extend(Alarm) }
      (alarms * 2).each { |alarm| deadlines.set(alarm, random.rand(50)) }
      alarms.select { |alarm| alarm.due_ns.between?(10, 30) }.each { |alarm| deadlines.clear(alarm) }
      expected = alarms.select(&:due_ns).sort_by.with_index { |alarm, index| [alarm.due_ns, index] }
      assert_equal [*expected, nil], Array.new(expected.size + 1) { deadlines.pop_due(50) }
    end
  end
end
