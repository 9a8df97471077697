# frozen_string_literal: true

module Ticketing
  # Lets a thread that makes one call after another run the core and use the socket itself, which
  # saves two thread switches per call. The driver lends both for a few milliseconds, and each call
  # prolongs the loan.
  #
  # A loan never spans a deadline, so it delays no renewal. There is no loan while a block waits to
  # hear of a loss, and whoever asks about a ticket reads the socket first. A borrower masks
  # interrupts, waits only briefly for its reply, and leaves everything else to the driver.
  class Loan
    LENGTH_NS = 5_000_000
    # How long a borrower waits for its reply. Interrupts and other callers wait for as long.
    PATIENCE_NS = 2_000_000
    # A call skips its first read this soon after the last one. The driver would need as long to wake up.
    FRESH_NS = 100_000
    # A stack overflow would leave the core half updated, so a caller with more frames doesn't borrow.
    FRAMES_MAX = 512
    private_constant :LENGTH_NS, :PATIENCE_NS, :FRESH_NS, :FRAMES_MAX

    # Whether the current thread may borrow. Traps run on the main thread and can't be masked, and a
    # thread with a fiber scheduler must not block.
    def self.allowed?
      !(Thread.current == Thread.main || Fiber.scheduler || caller_locations(FRAMES_MAX, 1))
    end

    # Whether the driver has lent the core. Only {#use} can tell for sure.
    attr_reader :open

    def initialize(driver, core, inbox)
      @driver = driver
      @core = core
      @requests = core.requests
      @inbox = inbox
      @lock = Mutex.new
      @length_ns = LENGTH_NS
      @patience_ns = PATIENCE_NS
      @called_ns = @until_ns = @read_ns = 0
      @open = false
    end

    # Records a call that the driver is about to start. A lone call soon after another earns a loan.
    def note_call(allowed, now_ns)
      earned = allowed && now_ns < @called_ns + @patience_ns && @requests.empty?
      @until_ns = earned ? now_ns + @length_ns : 0
      @called_ns = now_ns
    end

    # Whether the driver should lend this stream now.
    def due?(stream, now_ns)
      now_ns < @until_ns && @requests.empty? && @core.calm_until?(@until_ns) && stream.idle?
    end

    # Lends the stream, and returns when the loan is over. The block sleeps for the given seconds, and
    # returns whether it was woken. The result is the error of a borrower's read, if one has failed.
    def lend(serial, stream)
      @serial = serial
      @stream = stream
      @failure = nil
      begin
        @open = true
        while (left_ns = @until_ns - Clock.now_ns).positive?
          break if yield(left_ns / 1e9)
        end
      ensure
        @open = false
        @lock.synchronize { @stream = nil }
      end
      @fault ? raise(@fault) : @failure
    end

    # Starts a call on the current thread, and returns whether that was possible. The block receives
    # the time. If the call has no outcome afterwards, the driver finishes it. Without a call, this
    # method only reads what has arrived.
    def use(call = nil, &start)
      Thread.handle_interrupt(Driver::DEFERRED) do
        next false unless @lock.try_lock

        begin
          @open && @inbox.empty? && (call ? run(call, &start) : catch_up)
        rescue Exception => e # rubocop:disable Lint/RescueException
          @fault = e # The driver dies of it, as if it had run the core itself.
          give_back
          @driver.failed(e, [*call])
        ensure
          @lock.unlock
        end
      end
    end

    private

    def run(call)
      now_ns = Clock.now_ns
      return false unless now_ns - @read_ns < FRESH_NS || catch_up

      @called_ns = now_ns
      @until_ns = now_ns + @length_ns
      yield now_ns
      @stream.write(@core.take_output(now_ns))
      read if !@requests.empty? && @core.calm_until?(@until_ns) && @stream.socket.wait_readable(@patience_ns / 1e9)
      settle
      call.expect
      true
    end

    def catch_up
      read
      settle
    end

    def read
      data = @stream.read || raise(EOFError)
      @read_ns = Clock.now_ns
      @core.receive(@serial, data, @read_ns) if data.is_a?(String)
    rescue *Transport::FAILURES => e
      @failure = e
    end

    # Delivers the core's results, and ends the loan if anything else is left to do. Returns whether
    # the loan goes on.
    def settle
      done = @core.take_results { |result| @driver.deliver(result) }
      (done && !@failure && @requests.empty? && @core.calm_until?(@until_ns) && @stream.idle?) || give_back
    end

    def give_back
      @open = false
      @driver.post { nil }
      false
    end
  end
end
