# frozen_string_literal: true

require 'ticketing'

module Ticketing
  # Test doubles for code that uses a {Client}. Load them with `require 'ticketing/testing'`.
  module Testing
    # As large as a real token, so that a 32-bit column or a Float fails in tests too.
    FIRST_TOKEN = 1_800_000_000_000_000_001
    private_constant :FIRST_TOKEN

    # Behaves like a {Client} with its own private server, but uses no threads or sockets. Acquiring
    # a key that has no room raises {TimeoutError} immediately, because nothing could release the key
    # while the test was waiting. Tokens start at 1,800,000,000,000,000,001, and leases never run out.
    class FakeClient
      Grant = Struct.new(:keys, :limit, :ticket)
      NO_KEY = Object.new.freeze
      private_constant :Grant, :NO_KEY

      def initialize
        @grants = {}
        @last_token = FIRST_TOKEN - 1
      end

      # Acquires a key as {Client#acquire} does.
      def acquire(key, lease: nil, wait_timeout: nil, auto_extend: nil, limit: nil, shared: false, &block)
        how = Options.acquire(lease, wait_timeout, auto_extend, Arguments.wire_limit(limit, shared))
        acquire_keys([key], how, lease, block)
      end

      # Acquires keys as {Client#acquire_set} does.
      def acquire_set(keys, lease: nil, wait_timeout: nil, auto_extend: nil, limit: nil, shared: false, &block)
        Arguments.exclusive_set(limit, shared)
        acquire_keys(keys, Options.acquire(lease, wait_timeout, auto_extend), lease, block)
      end

      # Acquires a key as {Client#try_acquire} does.
      def try_acquire(key, lease: nil, auto_extend: nil, limit: nil, shared: false, &block)
        how = Options.acquire(lease, 0, auto_extend, Arguments.wire_limit(limit, shared))
        acquire_keys([key], how, lease, block) if room?(Arguments.wire_key(key), how.limit || 1) || @closed
      end

      # Takes over a ticket as {Client#adopt} does.
      def adopt(reference, lease: nil, auto_extend: nil, &block)
        token, key = Arguments.parse_reference(reference)
        Options.acquire(lease, nil, auto_extend)
        check_open
        old = @grants[token]
        unless old&.keys&.include?(key) && old.ticket.state == :handed_over
          raise NotHeldError, "no ticket has the reference #{Arguments.shown(reference)}"
        end

        hold(old.keys, old.limit, FakeTicket.new(*old.ticket.keys, token:, lease: lease || 30), block)
      end

      # Returns who holds a key, as {Client#inspect} does. Nobody ever waits.
      def inspect(key = NO_KEY)
        return super() if NO_KEY.equal?(key)

        grants = grants_of(Arguments.wire_key(key))
        check_open
        holders = grants.first(Constants::INSPECT_HOLDERS_MAX).map do |grant|
          ticket = grant.ticket
          remaining = ticket.held? ? ticket.remaining : ticket.lease
          Wire::Holders.holder(ticket.token, grant.limit, remaining * 1000, "fake;ruby/#{VERSION}".b)
        end
        Inspection.new(holders:, holder_count: grants.size, waiter_count: 0, paused_for: 0.0)
      end

      # Raises {ClosedError} if the client is closed.
      def ping
        check_open
      end

      # Marks all held tickets as lost and makes further calls raise {ClosedError}.
      def close
        @closed = true
        @grants.values.each { |grant| grant.ticket.lose(:closed) }
        nil
      end

      # (see Client#as_json)
      def as_json(_options = nil)
        { 'closed' => @closed == true }
      end

      private

      def check_open
        raise ClosedError, 'the client is closed' if @closed
      end

      def grants_of(key)
        @grants.select! { |_, grant| %i[held handed_over].include?(grant.ticket.state) }
        @grants.values.select { |grant| grant.keys.include?(key) }
      end

      # Whether one more holder would exceed neither its own limit nor any holder's.
      def room?(key, limit)
        limits = grants_of(key).map(&:limit)
        [limit, *limits].all? { |one| one == Constants::HOLDER_LIMIT_SHARED || limits.size < one }
      end

      def acquire_keys(keys, how, lease, body)
        sent, shown = Arguments.wire_set(keys)
        limit = how.limit || 1
        check_open
        unless sent.all? { |key| room?(key, limit) }
          raise (how.wait_ms&.zero? ? HeldError : TimeoutError).from_server("#{Arguments.quoted(shown)} is held")
        end

        hold(sent, limit, FakeTicket.new(*shown, token: @last_token += 1, lease: lease || 30), body)
      end

      def hold(keys, limit, ticket, body)
        @grants[ticket.token] = Grant.new(keys, limit, ticket)
        return ticket unless body

        value = body.call(ticket)
        returned = true
        value
      rescue Exception => e # rubocop:disable Lint/RescueException
        raise
      ensure
        ticket.release if body && (ticket.held? || returned || !(e || Unwinding.interrupted?(body)))
      end
    end

    # Behaves like a {Ticket}. It is held until it is released or handed over, or until {#lose} is called.
    class FakeTicket
      include Summary::Json

      # These attributes behave like their counterparts in {Ticket}.
      attr_reader :keys, :token, :lease, :lost_reason
      # @private
      attr_reader :state

      def initialize(*keys, token: FIRST_TOKEN, lease: 30)
        @keys = keys
        @token = token
        @lease = @remaining = lease.to_f
        @state = :held
        @listeners = []
      end

      # Marks the ticket as lost. By default, this simulates an operator releasing the ticket.
      def lose(reason = :operator)
        return unless held?

        @state = :lost
        @lost_reason = reason
        @listeners.each { |block| block.call(reason) }
      end

      # @return [Boolean] true unless the ticket has been lost, released or handed over
      def held?
        @state == :held
      end

      # (see Ticket#key)
      def key
        @keys.first
      end

      # (see Ticket#lost?)
      def lost?
        @state == :lost
      end

      # (see Ticket#remaining)
      def remaining
        held? ? @remaining : 0.0
      end

      # (see Ticket#expires_at)
      def expires_at
        Time.now + remaining
      end

      # (see Ticket#on_lost)
      def on_lost(&block)
        raise ArgumentError, 'on_lost needs a block' unless block

        lost? ? block.call(@lost_reason) : @listeners << block
        self
      end

      # (see Ticket#release)
      def release
        raise_if_lost
        @state = :released if held?
        nil
      end

      # (see Ticket#extend)
      def extend(lease = @lease, *modules)
        return super if lease.is_a?(Module)
        raise ArgumentError, 'extend takes only a lease' unless modules.empty?

        seconds = Arguments.positive_ms('lease', lease) / 1000.0
        raise_unless_held
        @remaining = [@remaining, seconds].max
        self
      end

      # (see Ticket#hand_over)
      def hand_over
        raise_unless_held
        @state = :handed_over
        Arguments.format_reference(@token, Arguments.wire_key(key))
      end

      # (see Ticket#as_json)
      def as_json(_options = nil)
        Summary.of_ticket(self)
      end

      private

      def raise_if_lost
        raise LostError.new("the ticket for #{Arguments.quoted(@keys)} is lost", reason: @lost_reason) if lost?
      end

      def raise_unless_held
        raise_if_lost
        raise NotHeldError, "the ticket for #{Arguments.quoted(@keys)} is #{@state}" unless held?
      end
    end
  end
end
