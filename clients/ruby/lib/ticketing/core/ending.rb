# frozen_string_literal: true

module Ticketing
  # Cancellation, timeouts and shutdown.
  class Core
    # A timer that limits how long a caller waits for the server to confirm a release.
    ReleaseTimeout = Struct.new(:call, :ticket) { include Alarm }
    NAMED_TICKETS_MAX = 3
    private_constant :ReleaseTimeout, :NAMED_TICKETS_MAX

    # Handles an interrupted call. It queues the removal of any waiter or new ticket, however far
    # the request has progressed. No result is delivered to the caller.
    def abandon(request, now_ns)
      request.call = nil
      ticket = request.ticket
      if ticket && (request.acquire? || request.purpose == :adopting)
        return unless ticket.held? || ticket.state == :confirming || @tickets.unreleased.include?(ticket)

        ticket.acquire = nil
        @requests.settle(request)
        @tickets.release(ticket, nil, now_ns)
      elsif !request.settled
        abort_request(request, ClosedError.new('the caller gave up'), now_ns)
      end
    end

    # Releases a ticket and completes the call within `wait_ns`, even if the server does not reply.
    def release_soon(ticket, call, wait_ns, now_ns)
      @tickets.release(ticket, call, now_ns)
      @deadlines.set(ReleaseTimeout.new(call, ticket), now_ns + wait_ns)
    end

    # Shuts down immediately, because the client's thread is about to exit.
    def abort(message, now_ns)
      shut_down(message, now_ns) unless ended?
    end

    # Whether the client has finished closing and will send nothing more.
    def ended?
      @close_reason && !@is_closing
    end

    # Cancels pending acquires, lets the holders release their tickets, and shuts the client down.
    # Repeated calls wait for the shutdown already in progress.
    #
    # Only the program knows when the work under a ticket has ended. Without `release_on_close`, the
    # client therefore releases only the tickets that no caller has received.
    def close(call, now_ns)
      begin_close(call, now_ns) do
        received = @tickets.in_order.reject(&:acquire)
        received.each { |ticket| @tickets.unreleased[ticket] = true } unless @settings.release_on_close
        clean_up(abort_for_close, now_ns)
      end
    end

    # Closes the client once all the program's threads have ended, so that no work can be running.
    # If the program has turned `release_on_close` off, only the queued requests are delivered.
    def close_at_exit(now_ns)
      begin_close(nil, now_ns) do
        left = abort_for_close
        clean_up(left, now_ns) unless @settings.release_on_close == false
      end
    end

    private

    # Yields to end the calls and tickets, unless the client is already closing.
    def begin_close(call, now_ns)
      return settle_call(call) if ended?

      @closing << call
      return if @is_closing

      @close_reason = 'the client is closed'
      @is_closing = true
      abandon_opening if @opening
      yield
      @close_timer = CloseTimer.new(now_ns)
      tick_close(now_ns)
      finish_close_if_drained(now_ns)
      @link.reconnect_now(now_ns) if @is_closing
    end

    # Fails a request without waiting for its reply, and undoes any effect it may have had on the
    # server.
    def abort_request(request, error, now_ns)
      ticket = request.ticket
      if request.op == OP_RELEASE
        @tickets.complete_release(request, error, now_ns)
      elsif request.op == OP_EXTEND && ticket
        @requests.withdraw(request)
        @tickets.on_extend_failed(request, error, now_ns)
      else
        @requests.fail(request, error)
        @requests.withdraw(request)
        if ticket
          ticket.acquire = nil
          @tickets.release(ticket, nil, now_ns)
        elsif request.acquire? && request.send_count.positive? && !request.cancelled
          send_cancel(request, now_ns)
        end
      end
    end

    def send_cancel(acquire, now_ns)
      request = Request.new(OP_CANCEL, nil, now_ns)
      request.id = @requests.take_id
      request.acquire_id = acquire.id
      request.lease_ms = acquire.lease_ms
      request.frame = Wire::Frames.cancel(request.id, acquire.id, acquire.keys.first)
      @requests.issue(request, now_ns)
    end

    def on_request_deadline(request, now_ns)
      if now_ns >= request.warn_ns
        warn_of_long_wait(request, now_ns) if @requests.long_waits.add(request) == 1
        request.warn_ns = NEVER
      end
      if now_ns < request.timeout_at_ns
        @deadlines.set(request, [request.timeout_at_ns, request.warn_ns].min)
      elsif request.op == OP_RELEASE
        log(:warn, "the release of #{Arguments.quoted(request.ticket.shown_keys)} is not answered yet; it stays queued")
        abort_request(request, nil, now_ns)
      elsif !request.acquire? || request.wait_ms == WAIT_MS_TRY
        abort_request(request, no_reply, now_ns)
      elsif overdue_late_copy?(request, now_ns)
        cancel_late_copy(request, now_ns)
      elsif !time_out_if_overdue(request, now_ns)
        @deadlines.set(request, overrun_end_ns(request))
      end
    end

    # Whether a wait is over, but must not be called an outage before it is cancelled.
    #
    # A server counts the wait from the request's latest copy, so its timeout may not be due yet.
    # Its reply to the cancel proves just as well that it has queued the request (REQ-BOUND-RESENT).
    def overdue_late_copy?(request, now_ns)
      return false if !@link.ready? || request.ticket || request.cancelled

      request.queued_ns - request.called_ns > CLIENT_LATE_COPY_MS * NS_PER_MS && now_ns >= overrun_end_ns(request)
    end

    def cancel_late_copy(request, now_ns)
      request.cancelled = true
      send_cancel(request, now_ns)
      @deadlines.set(request, now_ns + (CLIENT_CANCEL_REPLY_MS * NS_PER_MS))
    end

    def warn_of_long_wait(request, now_ns)
      waited_s = ((now_ns - request.called_ns) / NS_PER_S.to_f).round
      own = ', which this client holds itself (locks are not reentrant)' if @tickets.held_since?(request, now_ns)
      log(:warn, "still waiting for #{Arguments.quoted(request.shown_keys)} after #{waited_s} s#{own}")
    end

    # Returns the error for a reply timeout, including the cause if it is known.
    def no_reply
      ConnectionError.new("no answer within #{@settings.reply_timeout_ns / NS_PER_S.to_f} s (#{why_unanswered})",
                          origin: (@round_failure&.origin unless @link.ready?))
    end

    def why_unanswered
      @link.ready? ? @link.endpoint.to_s : @round_failure&.message || 'no server could be reached'
    end

    # Times out an acquire request whose deadline has passed. While connected, the client waits
    # slightly longer, so that the server can report the timeout first.
    def time_out_if_overdue(request, now_ns)
      return false if request.timeout_at_ns == NEVER || request.wait_ms == WAIT_MS_TRY

      overrun_ms = @link.ready? ? CLIENT_WAIT_OVERRUN_MS : 0
      return false if now_ns < request.timeout_at_ns + (overrun_ms * NS_PER_MS)

      notify(:timed_out, keys: request.shown_keys, waited: (now_ns - request.called_ns) / NS_PER_S.to_f)
      text = "#{wait_ended(request)}: no server answered (#{why_unanswered})"
      abort_request(request, TimeoutError.new(text, origin: @round_failure&.origin), now_ns)
      true
    end

    def overrun_end_ns(request)
      request.timeout_at_ns + (CLIENT_WAIT_OVERRUN_MS * NS_PER_MS)
    end

    # After a disconnect, ends the waits that only remain for the server to report the timeout. Any
    # other overdue wait is left to its timer, which allows for stalls.
    def end_overruns(now_ns)
      waiting = @requests.in_order.select(&:acquire?) + @tickets.in_order.filter_map(&:acquire)
      waiting.reject(&:settled).each do |request|
        time_out_if_overdue(request, now_ns) if request.cancelled || request.due_ns == overrun_end_ns(request)
      end
    end

    # Called when the servers reject the client's secret. All pending calls fail. Release and cancel
    # requests stay queued, because the client may still have tickets or waiters to remove from the
    # servers.
    def on_auth_failure(error, now_ns)
      # The queued extends fail first, or aborting the one in flight would send the next.
      @tickets.in_order.each do |ticket|
        @tickets.fail_deferred(ticket, error)
        abort_request(ticket.acquire, error, now_ns) if ticket.acquire
      end
      @requests.in_order.each do |request|
        if request.op == OP_RELEASE
          @tickets.notify_release_waiters(request.ticket, error)
        elsif request.op != OP_CANCEL && !request.settled
          abort_request(request, error, now_ns)
        end
      end
    end

    # Called when the client closes. Marks all tickets as lost and fails all pending calls. Returns
    # the tickets and the pending acquires, in the order in which their keys were requested.
    def abort_for_close
      error = ClosedError.new('the client was closed during the call')
      tickets = @tickets.in_order
      tickets.filter_map(&:acquire).each { |request| @requests.fail(request, error) }
      @tickets.mark_all_lost(:closed, released_later: true)
      left = tickets.map { |ticket| [ticket.acquire_id, ticket] } + fail_calls_for_close(error)
      left.sort_by(&:first).map(&:last)
    end

    # Cancels each acquire, and releases each ticket that isn't left to its holder.
    def clean_up(left, now_ns)
      left.each do |subject|
        if subject.is_a?(Request) then send_cancel(subject, now_ns)
        elsif !@tickets.unreleased.include?(subject) then @tickets.release(subject, nil, now_ns)
        end
      end
    end

    # Fails all requests except release and cancel requests. Returns each acquire request that may
    # have reached a server, paired with its id.
    def fail_calls_for_close(error)
      @requests.in_order.reject(&:cleanup?).filter_map do |request|
        on_a_server = request.acquire? && !request.settled && !request.cancelled && request.send_count.positive?
        @requests.fail(request, error)
        @requests.withdraw(request)
        [request.id, request] if on_a_server
      end
    end

    def tick_close(now_ns)
      due_ns = @close_timer.tick(now_ns)
      due_ns ? @deadlines.set(self, due_ns) : finish_close(now_ns)
    end

    def finish_close_if_drained(now_ns)
      finish_close(now_ns) if @is_closing && @tickets.unreleased.empty? && !@requests.pending_cleanup?
    end

    def finish_close(now_ns)
      warn_of_unreleased(@tickets.unreleased.keys) unless @tickets.unreleased.empty?
      shut_down('the client is closed', now_ns)
    end

    def warn_of_unreleased(tickets)
      oldest = tickets.min_by(NAMED_TICKETS_MAX, &:acquire_id)
      names = oldest.map { |ticket| Arguments.quoted(ticket.shown_keys) }.join(', ')
      names += " and #{tickets.size - oldest.size} more" if tickets.size > oldest.size
      log(:warn, "the client was closed with #{tickets.size} unreleased #{tickets.one? ? 'ticket' : 'tickets'} " \
                 "(#{names}), whose keys stay locked until their leases end; release each ticket before you close " \
                 'the client, or pass release_on_close: true if no work can still be running')
    end

    # Shuts the client down permanently. Pending `close` calls succeed, and all other calls fail
    # with ClosedError.
    def shut_down(message, now_ns, reason: :closed)
      @close_reason = message
      error = ClosedError.new(message)
      @tickets.in_order.filter_map(&:acquire).each { |request| @requests.fail(request, error) }
      @tickets.mark_all_lost(reason)
      @tickets.unreleased.clear
      fail_pending(error, now_ns)
      @link.close
      @deadlines.clear(self)
      @is_closing = false
      @closing.each { |call| settle_call(call) }
      @closing = []
      emit(Effects::CoreClosed.new)
    end

    # Fails all unanswered requests with the given error. They are not resent.
    def fail_pending(error, now_ns)
      @requests.take_all.each do |request|
        @deadlines.clear(request)
        if request.op == OP_RELEASE && !request.settled
          @tickets.complete_release(request, error, now_ns)
        elsif request.op == OP_EXTEND && request.ticket
          @tickets.on_extend_failed(request, error, now_ns)
        else
          @requests.fail(request, error)
        end
      end
    end
  end
end
