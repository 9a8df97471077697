package io.github.ticketingproject;

import io.github.ticketingproject.core.HeldTicket;
import java.lang.ref.PhantomReference;
import java.lang.ref.ReferenceQueue;

/** Tells the driver that the program can no longer reach a ticket. */
final class TicketReference extends PhantomReference<Ticket> {
    final HeldTicket held;

    TicketReference(Ticket ticket, HeldTicket held, ReferenceQueue<Ticket> queue) {
        super(ticket, queue);
        this.held = held;
    }
}
