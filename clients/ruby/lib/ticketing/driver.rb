# frozen_string_literal: true

module Ticketing
  # Runs the client core on a dedicated thread. Other threads never access the core or the socket
  # directly; they post commands to a queue instead. Interrupting a caller (with `Timeout` or
  # `Thread#raise`) therefore can't leave an operation half done.
  class Driver
    include Opaque

    # The longest that the driver sleeps before checking the clock. A limit is needed because timers
    # may pause while the machine is suspended, even though leases can still expire.
    LONGEST_SLEEP_NS = 1_000_000_000
    # The maximum number of consecutive reads before the driver handles timers and queued commands.
    READS_MAX = 16
    WAKES_MAX = 1024
    # How often the driver checks at exit whether the program's threads have ended.
    EXITING_SLEEP_S = 0.005
    DEFERRED = { Object => :never }.freeze
    IMMEDIATE = { Object => :immediate }.freeze
    private_constant :LONGEST_SLEEP_NS, :READS_MAX, :WAKES_MAX, :EXITING_SLEEP_S

    # The PID of the process that this driver runs in.
    attr_reader :pid, :log

    def initialize(settings, transport, secret_file, log, on_event)
      @pid = Process.pid
      @core = Core.new(settings)
      @transport = transport
      @secret_file = secret_file
      @log = log
      @event_hook = Hook.new(on_event, log)
      @loss_notices = LossNotices.new(log)
      @dialer = Dialer.new(transport, secret_file, ->(text) { post { |core| core.log(:warn, text) } }) do |serial, result|
        post { |_, now_ns| on_dial_result(serial, result, now_ns) }
      end
      @resolver = Resolver.new(transport) { |host, result| post { |_, now_ns| on_look_up_result(host, result, now_ns) } }
      @inbox = Thread::Queue.new
      @relay = Relay.new
      @shutdown_mutex = Mutex.new
      @streams = {} # The client's connection and a scout's, by serial number.
      @sleeps = 0
      @wake_reader, @wake_writer = IO.pipe
      @readers = [@wake_reader]
    end

    # Starts the thread. It is a separate step so that an interrupted caller has a driver to close:
    # `Thread.handle_interrupt` defers neither Ctrl-C nor the exception of a trap.
    def start
      # The thread can be interrupted only while it sleeps, so the core is intact afterwards.
      @thread = Thread.handle_interrupt(DEFERRED) { Thread.new { run } }
    end

    def same_process?
      @pid == Process.pid
    end

    # Whether the client can keep this driver. It needs a new one after a fork, and after memory has
    # run out, because the core may have been left half updated.
    def usable?
      @pid == Process.pid && !@out_of_memory
    end

    # Queues a block to run on the client's thread, and returns immediately. Blocks run in order and
    # receive the core and the current time.
    def post(&command)
      @inbox << command
      wake unless @relay.running?
    rescue ClosedQueueError
      # The core still has each ticket's outcome. Only a finalizer can get here with the mutex locked.
      Threads.synchronize(@shutdown_mutex) { run_command(command) } unless @shutdown_mutex.owned?
    end

    # Starts a call and waits for its outcome. The block receives the core, the call and the current
    # time, and returns the request. If the caller is interrupted, the request is cancelled.
    def call(call = Call.new, &start)
      raise ThreadError, "a finalizer can't wait for a reply on the client's own thread" if Threads.io_thread?

      call.relay = @relay if (relayed = Relay.allowed?)
      post { |_, now_ns| begin_call(call, now_ns, &start) }
      value = call.outcome
      wake_next_caller if relayed && @relay.running?
      error = call.error
      settled = true
      raise error.dup, cause: error.origin || $ERROR_INFO if error

      value
    ensure
      abandon(call) unless settled
    end

    # Like {#call}, for work that must go ahead and may be started twice. If the caller is interrupted
    # or must not wait, the block receives nil instead of a call. Does nothing in a forked child.
    #
    # Ruby looks for interrupts whenever a method returns, so a caller must call no method before this one.
    def call_or_post
      started = false
      return if Threads.io_thread? || !same_process?

      call do |core, waiting, now_ns|
        started = true
        yield core, waiting, now_ns
        nil
      end
    ensure
      post { |core, now_ns| yield core, nil, now_ns } if !started && same_process?
    end

    # Abandons a call. If the call has acquired a ticket, or acquires one later, the ticket is
    # released.
    def abandon(call)
      call.abandoned = true
      post { |core, now_ns| core.abandon(call.request, now_ns) if call.request }
    end

    # Waits for the thread to exit after the core has been closed.
    def join
      return if Threads.io_thread?

      Threads.join(@thread)
      @log.flush
    end

    # Closes the file descriptors that a forked child inherited, without affecting the parent's
    # connections.
    def close_inherited
      @streams.each_value(&:close_descriptor)
      @wake_reader.close
      @wake_writer.close
    end

    private

    # Wakes the client's thread by writing to a pipe, unless the thread is awake or has already been
    # signalled. The write happens before the thread is marked as signalled. Otherwise, an interrupt
    # between the two steps could cause a lost wake-up.
    def wake
      current = @sleep
      return if current.nil? || current == @ended_sleep

      @wake_writer.write_nonblock('.', exception: false)
      @ended_sleep = current
    rescue IOError
      nil # The thread has just ended, after it saw the command.
    end

    # Wakes the next caller of a batch. The last one wakes the driver for all that they have posted.
    def wake_next_caller
      @relay.pass
      wake unless @relay.running? || @inbox.empty?
    end

    def begin_call(call, now_ns)
      call.request = yield(@core, call, now_ns) unless call.abandoned?
    rescue Error => e
      call.settle(nil, e)
    rescue NoMemoryError
      fail_for_memory([call])
      raise
    end

    # Fails calls that the core may have no record of, and therefore can't fail when it shuts down.
    def fail_for_memory(calls)
      @out_of_memory = true
      calls.each { |call| call.settle(nil, ClosedError.new('the client ran out of memory during the call')) }
    end

    def run_command(command)
      command.call(@core, Clock.now_ns)
      run_effects
      @relay.finish
    end

    def run
      Thread.current.name = 'ticketing'
      Threads.mark_io_thread
      run_loop
      reason = 'the client is closed'
    rescue Exception => e # rubocop:disable Lint/RescueException
      @out_of_memory = e.is_a?(NoMemoryError)
      reason = "the client failed: #{e.class}: #{e.message}"
      @log.post(:error, "#{reason} (#{e.backtrace&.first})")
    ensure
      shut_down(reason || 'the client thread was killed')
    end

    def run_loop
      run_once until @closed
    ensure
      serve_during_exit if !@closed && Threads.exiting?
    end

    # At exit, Ruby kills all threads at once and waits for them. The program's threads still rely
    # on their tickets while they unwind, so the client keeps serving them, and closes afterwards.
    # It doesn't wait for any client's own threads, because a look-up may outlast its kill.
    def serve_during_exit
      @exiting = true
      run_once until @closed || Thread.list.all? { |thread| Threads.io_thread?(thread) || thread == Thread.main }
      post { |core, now_ns| core.close_at_exit(now_ns) }
      run_once until @closed
    end

    # Shuts the core down if it is still running, and handles any commands left in the queue.
    def shut_down(reason)
      @shutdown_mutex.synchronize do
        @inbox.close
        [@dialling, *@streams.keys].each { |serial| close_connection(serial) }
        @core.abort(reason, Clock.now_ns)
        run_effects
        run_command(@inbox.pop) until @inbox.empty?
      ensure
        @resolver.close
        @relay.finish
      end
      [@wake_reader, @wake_writer, @event_hook, @log].each(&:close)
    end

    # Runs one iteration of the event loop. Commands are handled before replies, so that a
    # cancellation is processed ahead of any grant that arrived later.
    def run_once
      wait_for_events
      now_ns = Clock.now_ns
      @resolver.on_time(now_ns)
      @inbox.pop.call(@core, now_ns) until @inbox.empty?
      run_effects
      @streams.each { |serial, stream| read(serial, stream) }
      @core.on_time(now_ns) # A later time could time out a request whose reply arrived after the read.
      run_effects
      write
      @loss_notices.start_waiting
    end

    # Sleeps until a command is posted, a deadline is reached, or a socket is ready.
    def wait_for_events
      @sleep = @sleeps += 1
      now_ns = Clock.now_ns
      @relay.poll(now_ns)
      return unless @inbox.empty?

      left_ns = [@core.next_ns, @resolver.next_ns, @relay.due_ns || NEVER].min - now_ns
      seconds = left_ns.clamp(0, LONGEST_SLEEP_NS) / 1_000_000_000.0 if left_ns != NEVER
      seconds = EXITING_SLEEP_S if @exiting
      writers = nil
      @streams.each_value do |stream|
        seconds = 0 if stream.pending?
        writers = [*writers, stream.socket] unless stream.unsent.empty?
      end
      # A signal during the exit makes Ruby kill all threads again, but the releases are still due.
      readable, = Thread.handle_interrupt(@exiting ? DEFERRED : IMMEDIATE) { IO.select(@readers, writers, nil, seconds) }
      @wake_reader.read_nonblock(WAKES_MAX, exception: false) if readable&.include?(@wake_reader)
    ensure
      @sleep = nil
    end

    # Executes the actions (effects) requested by the core.

    def run_effects
      until (effects = @core.effects).empty?
        effects.each { |effect| run_effect(effect) }
      end
    rescue NoMemoryError
      fail_for_memory(effects.to_a.grep(Effects::Settled).map(&:call))
      raise
    end

    def run_effect(effect)
      case effect
      when Effects::Settled then deliver(effect)
      when Effects::Notify then @event_hook.offer(effect.event)
      when Effects::TicketLost then effect.listeners.each { |block, _| @loss_notices.add(block, effect.reason) }
      when Effects::LogLine then @log.post(effect.level, effect.text)
      when Effects::ConnectTo then connect(*effect)
      when Effects::LookUp then @resolver.look_up(effect.host, Clock.now_ns, urgent: @core.link.awaits?(effect.host))
      when Effects::Send then @streams[effect.serial].unsent = effect.data
      when Effects::Disconnect then close_connection(effect.serial)
      when Effects::CoreClosed then @closed = true
      end
    end

    # Hands a result to its caller. The Ticket is created here, where no interrupt can arrive, so that
    # none is left untracked.
    def deliver(result)
      value = result.value
      result.call.settle(value.is_a?(HeldTicket) ? Ticket.new(self, value) : value, result.error)
    end

    # Connection handling.

    def connect(serial, endpoint, address)
      return @core.link.resolving(serial, Clock.now_ns) if !address && endpoint.name?

      @dialling = serial
      @dialer.connect(serial, endpoint, address)
    end

    def on_look_up_result(host, result, now_ns)
      result.is_a?(Exception) ? @core.not_resolved(host, failure(result), now_ns) : @core.resolved(host, result, now_ns)
    end

    def on_dial_result(serial, result, now_ns)
      return @core.disconnected(serial, failure(result), now_ns) if result.is_a?(Exception)
      return result.close unless serial == @dialling # The attempt has just been abandoned.

      @streams[serial] = result
      @readers << result.socket
      @core.link.secret = @secret_file.secret if @secret_file
    end

    # Closes a connection, or abandons the attempt to open it.
    def close_connection(serial)
      if serial == @dialling
        @dialer.stop
        @dialling = nil
      end
      return unless (stream = @streams.delete(serial))

      @readers.delete(stream.socket)
      stream.close
    end

    def failure(error)
      ConnectionError.new(Arguments.sanitised(@transport.explain(error)), origin: error)
    end

    # Writes all queued frames in one batch.
    def write
      own = @streams[@core.link.serial]
      own.unsent = @core.take_output(Clock.now_ns) if own&.unsent&.empty?
      @streams.each_value(&:flush)
    end

    def read(serial, stream)
      READS_MAX.times do
        data = stream.read
        return if data.is_a?(Symbol)
        return on_connection_lost(serial, EOFError.new) if data.nil?

        @core.receive(serial, data, Clock.now_ns)
        run_effects
        return unless @streams.key?(serial)
      end
    rescue *Transport::FAILURES => e
      on_connection_lost(serial, e)
    end

    # Cleans up a lost connection and reports it to the core.
    def on_connection_lost(serial, error)
      close_connection(serial)
      @core.disconnected(serial, failure(error), Clock.now_ns)
      run_effects
    end
  end
end
