# frozen_string_literal: true

module Ticketing
  # Explains why a ticket's lease ran out. The result appears only in messages.
  module ExpiryCause
    # The cause for a ticket that expired before its caller got it.
    LATE_GRANT = 'its lease had ended when the client read the grant'
    RENEWAL_OFF = 'its lease ended, and automatic renewal (auto_extend) is off'
    FORGOTTEN = 'automatic renewal had stopped, because the program kept no reference to the ticket'
    UNCONFIRMED = 'no renewal was confirmed in time'
    # A timer may be this late in a healthy program.
    JITTER_NS = 100 * Core::NS_PER_MS
    # Two blocked steps of half a lease lose a ticket, and make its deadlines a sixth of it late.
    LATE_DIVISOR = 6
    private_constant :RENEWAL_OFF, :FORGOTTEN, :UNCONFIRMED, :JITTER_NS, :LATE_DIVISOR

    module_function

    # Says why the lease ran out. Call this while the ticket's state is still `:held`.
    def of(ticket, now_ns)
      return ticket.forgotten ? FORGOTTEN : RENEWAL_OFF unless ticket.auto_extend || ticket.extending

      late_ns = ticket.renewals_late_ns + overdue_ns(ticket, now_ns)
      is_late = late_ns * LATE_DIVISOR >= ticket.lease_ms * Core::NS_PER_MS
      return UNCONFIRMED unless ticket.auto_extend && is_late && !ticket.was_offline

      seconds, tenths = (late_ns * 10 / Core::NS_PER_S).divmod(10)
      "the client ran at least #{seconds}.#{tenths} s late, because the program was blocked or paused"
    end

    # Returns how long the ticket's deadline has been waiting, or 0 if that is mere jitter.
    def overdue_ns(ticket, now_ns)
      waited_ns = now_ns - (ticket.extending ? ticket.expires_ns : [ticket.expires_ns, ticket.extend_ns].min)
      waited_ns > JITTER_NS ? waited_ns : 0
    end
  end
end
