# frozen_string_literal: true

module Ticketing
  # A granted lock. It is safe to use from any thread or fiber.
  #
  # Keep a reference to the ticket for as long as you need the lock, ideally by using the block form
  # of {Client#acquire}. A forgotten ticket is renewed until the garbage collector finds it. The
  # client then logs a warning, and the ticket expires at the end of its lease.
  #
  # A ticket is lost if its lease expires before it is renewed (because the program stalled or no
  # server was reachable), or if an operator or another client releases it. A paused process can't
  # detect the loss in time; use the fencing {#token} to guard against this.
  class Ticket
    include Summary::Json
    include Summary::Yaml

    # A finaliser that notifies the client when a Ticket is garbage-collected. It must not hold a
    # reference to the Ticket.
    Finalizer = Struct.new(:driver, :held) do
      # @private
      def call(_object_id)
        held = self.held
        driver.post { |core, now_ns| core.tickets.on_garbage_collected(held, now_ns) } if held.held? && driver.same_process?
      end
    end
    private_constant :Finalizer

    # @private
    def initialize(driver, held)
      @driver = driver
      @held = held
      ObjectSpace.define_finalizer(self, Finalizer.new(driver, held))
    end

    # @return [String] the ticket's key (for a set, the first key), without the client's prefix
    def key
      @held.shown_keys.first
    end

    # @return [Array<String>] all of the ticket's keys, sorted in byte order
    def keys
      @held.shown_keys.dup
    end

    # @return [Integer] the fencing token, which increases with every grant of any key. Pass it to
    #   the resource that the lock protects. The resource should reject any token lower than the
    #   highest it has seen. Claim the resource with the token before you read it. Never use the
    #   token as an idempotency key
    def token
      @held.token
    end

    # @return [Float] the requested lease, in seconds
    def lease
      @held.lease_ms / 1000.0
    end

    # @return [Float] the seconds left on the lease, or 0 if the ticket is no longer held
    def remaining
      return 0.0 unless @held.held?

      [0, @held.expires_ns - Clock.now_ns].max / 1_000_000_000.0
    end

    # @return [Time] when the ticket will be lost unless it is extended. This is slightly earlier
    #   than the expiry on the server
    def expires_at
      Time.now + ((@held.expires_ns - Clock.now_ns) / 1_000_000_000.0)
    end

    # @return [Boolean] whether the ticket has been lost, as far as this client knows. If only the
    #   release finds the loss, the release raises {LostError} and this stays false.
    def lost?
      @held.lost?(Clock.now_ns)
    end

    # @return [Symbol, nil] why the ticket was lost (see {LostError#reason}), or nil
    def lost_reason
      @held.lost_reason || :expired if lost?
    end

    # Registers a block to be called when the ticket is lost. The block receives the reason, and is
    # called immediately if the ticket is already lost. Otherwise it has its own thread, and waits
    # up to 0.1 seconds for the block before it. Once a block is registered, automatic renewal
    # continues even if the program no longer refers to the ticket.
    #
    # @yieldparam reason [Symbol] see {LostError#reason}
    # @return [self]
    def on_lost(&block)
      raise ArgumentError, 'on_lost needs a block' unless block

      check_same_process
      over = @driver.call do |core, call, now_ns|
        call.settle(core.tickets.mark_lost_if_expired(@held, now_ns), nil)
        # Storing `self` keeps this ticket from being collected, so its renewal goes on.
        @held.listeners << [block, self] if @held.held?
        nil
      end
      block.call(lost_reason) if over
      self
    end

    # Releases the lock, passing the key to the next waiter, and waits for the server's reply. It is
    # safe to call this method more than once. If the call is interrupted, the release still goes
    # ahead. If no server replies within `reply_timeout` or before the lease ends, the call returns
    # and the release stays queued. In a finalizer, the call may return before the reply.
    #
    # @raise [LostError] if the ticket was lost
    # @raise [AuthError] if the servers reject the client's secret; the client keeps retrying the
    #   release
    # @return [void]
    def release
      @driver.call_or_post { |core, call, now_ns| core.tickets.release(@held, call, now_ns) }
      check_same_process
      ObjectSpace.undefine_finalizer(self) unless frozen? # Cheaper than running it.
      nil
    end

    # Makes the ticket last for at least the given number of seconds from now. This never shortens
    # the lease, so you can pass 0.001 just to check with the server that the ticket is still held.
    # Only one extend request per ticket is in flight at a time; others wait their turn.
    #
    # If called with modules, this method behaves like `Object#extend`.
    #
    # @param lease [Numeric] the duration in seconds. Defaults to the ticket's original lease
    # @raise [LostError, NotHeldError, ConnectionError, AuthError, InvalidArgumentError,
    #   ClosedError]
    # @return [self]
    def extend(lease = self.lease, *modules)
      return super if lease.is_a?(Module)
      raise ArgumentError, 'extend takes only a lease' unless modules.empty?

      lease_ms = Arguments.positive_ms('lease', lease)
      check_same_process
      @driver.call { |core, call, now_ns| core.tickets.extend_lease(@held, lease_ms, call, now_ns) }
      self
    end

    # Gives up ownership of the ticket and returns a reference to pass to {Client#adopt}. Returns
    # immediately, without contacting the server. The lease is no longer renewed, so adopt the
    # ticket before it expires. Only one client should adopt a reference, but the server does not
    # enforce this.
    #
    # @raise [LostError, NotHeldError, ClosedError]
    # @return [String]
    def hand_over
      check_same_process
      @driver.call do |core, call, now_ns|
        call.settle(core.tickets.hand_over(@held, now_ns), nil)
        nil
      end
    end

    # @return [String] a description of the ticket, including its keys, token and state
    def inspect
      "#<#{self.class} #{Arguments.quoted(keys)} token=#{token} #{lost? ? :lost : @held.state}>"
    end

    # Returns a summary for logging, which `to_json` writes.
    #
    # @return [Hash{String => Object}] `key`, `keys`, `token` (a string), `lease` and `lost`. A key that
    #   isn't text is written in hexadecimal
    def as_json(_options = nil)
      Summary.of_ticket(self)
    end

    private

    # Ruby gives a copy the finalizer too, so collecting either object would stop the renewal.
    # Instead, only the original has a finalizer, and its copies keep it alive.
    def initialize_copy(original)
      super
      ObjectSpace.undefine_finalizer(self)
      @original = original unless defined?(@original)
    end

    def check_same_process
      return if @driver.same_process?

      raise ClosedError, "the ticket for #{Arguments.quoted(keys)} belongs to the parent process"
    end
  end
end
