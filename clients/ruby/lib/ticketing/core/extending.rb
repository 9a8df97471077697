# frozen_string_literal: true

module Ticketing
  # Extends leases and hands tickets over to other clients.
  class TicketTable
    # Handles an explicit call to extend a ticket's lease. If an extend request is already in
    # flight, the new request is queued behind it.
    def extend_lease(ticket, lease_ms, call, now_ns)
      request = Request.new(OP_EXTEND, call, now_ns)
      request.ticket = ticket
      request.lease_ms = lease_ms
      if (error = not_usable(ticket, now_ns))
        @core.requests.fail(request, error)
      else
        start_timeout(request)
        ticket.extending ? ticket.deferred << request : issue_extend(ticket, request, now_ns)
      end
      request
    end

    # Handles the reply to a successful extend request.
    def on_extended(request, lease_ms, now_ns)
      ticket = request.ticket
      ticket.extending = nil if ticket.extending.equal?(request)
      return send_next_deferred(ticket, now_ns) if request.settled

      if ticket.state == :confirming
        update_expiry(ticket, request.queued_ns, lease_ms)
        @core.requests.settle(request)
        return deliver(ticket, now_ns)
      end
      return @core.requests.fail(request, ticket.lost_error) if mark_lost_if_expired(ticket, now_ns)

      if ticket.held?
        update_expiry(ticket, request.queued_ns, lease_ms)
        @core.notify(:extended, keys: ticket.shown_keys, token: ticket.token,
                                remaining: [0, ticket.expires_ns - now_ns].max / Core::NS_PER_S.to_f)
      end
      @core.requests.settle(request)
      send_next_deferred(ticket, now_ns)
    end

    # Handles a not_held reply to an extend request, which means that the ticket is gone.
    def on_not_held(request, now_ns)
      ticket = request.ticket
      ticket.extending = nil if ticket.extending.equal?(request)
      return send_next_deferred(ticket, now_ns) if request.settled

      if ticket.held? || ticket.state == :confirming
        ticket.gone_on_server = true
        mark_lost(ticket, :not_held)
      end
      @core.requests.fail(request, ticket.state == :lost ? ticket.lost_error : ticket.not_held_error)
    end

    # Handles a failed extend request for a ticket that may still be held. Schedules a retry if
    # necessary.
    def on_extend_failed(request, error, now_ns)
      ticket = request.ticket
      @core.requests.fail(request, error)
      if ticket.extending.equal?(request)
        ticket.extending = nil
        needed = ticket.auto_extend || request.purpose != :caller
        if needed && (ticket.held? || ticket.state == :confirming)
          ticket.extend_ns = now_ns + (CLIENT_EXTEND_RETRY_MS * Core::NS_PER_MS)
        end
      end
      send_next_deferred(ticket, now_ns)
    end

    # Fails the extend calls that are queued behind the one in flight.
    def fail_deferred(ticket, error)
      @core.requests.fail(ticket.deferred.shift, error) until ticket.deferred.empty?
    end

    # Immediately stops managing the ticket and returns a reference that another client can use to
    # adopt it. If an extend request is in flight, the client neither waits for its reply nor
    # resends it.
    def hand_over(ticket, now_ns)
      error = not_usable(ticket, now_ns)
      raise error if error

      remove(ticket, :handed_over)
      fail_extends(ticket, ticket.not_held_error)
      Arguments.format_reference(ticket.token, ticket.keys.first)
    end

    private

    # Returns an error if the ticket can't be extended or handed over, and nil otherwise.
    def not_usable(ticket, now_ns)
      return ticket.lost_error if mark_lost_if_expired(ticket, now_ns)

      ticket.not_held_error unless ticket.held?
    end

    def send_auto_extend(ticket, now_ns)
      ticket.renewals_late_ns += ExpiryCause.overdue_ns(ticket, now_ns) if ticket.held?
      ticket.extend_ns = NEVER
      if ticket.state == :confirming then send_extend(ticket, ticket.lease_ms, :confirming, now_ns)
      else
        send_extend(ticket, ticket.auto_extend ? ticket.lease_ms : LEASE_MS_MIN, :renewal, now_ns)
      end
    end

    def send_extend(ticket, lease_ms, purpose, now_ns)
      request = Request.new(OP_EXTEND, nil, now_ns)
      request.ticket = ticket
      request.lease_ms = lease_ms
      request.purpose = purpose
      start_timeout(request)
      issue_extend(ticket, request, now_ns)
    end

    def start_timeout(request)
      request.timeout_at_ns = request.called_ns + @core.settings.reply_timeout_ns
      @core.deadlines.set(request, request.timeout_at_ns)
    end

    def issue_extend(ticket, request, now_ns)
      request.id = @core.requests.take_id
      request.frame = Wire::Frames.extend_lease(request.id, ticket.token, request.lease_ms, ticket.keys.first)
      ticket.extending = request
      @core.requests.issue(request, now_ns)
    end

    # Called when an extend request completes. Sends the next extend request queued for the same
    # ticket, if any.
    def send_next_deferred(ticket, now_ns)
      until ticket.deferred.empty? || ticket.extending
        request = ticket.deferred.shift
        next if request.settled

        error = not_usable(ticket, now_ns)
        error ? @core.requests.fail(request, error) : issue_extend(ticket, request, now_ns)
      end
      schedule_deadline(ticket)
    end
  end
end
