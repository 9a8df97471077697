package ticketing

import (
	"context"
	"runtime"
	"testing"
	"time"
)

// renewed creates a ticket with automatic renewal enabled. No server is involved. The returned
// function reports whether the ticket is still being renewed.
func renewed() (*Ticket, func() bool) {
	ticket, _ := FakeTicket(7, "k")
	d, core := ticket.driver, ticket.held
	core.autoExtend = true
	return newTicket(d, core), func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		return core.autoExtend
	}
}

// collect creates an unreachable ticket and runs the garbage collector until that ticket is
// collected. By then, any tickets that became unreachable earlier must have been collected too.
func collect(t *testing.T) {
	t.Helper()
	_, isExtended := renewed()
	for deadline := time.Now().Add(patience); isExtended(); time.Sleep(time.Millisecond) {
		if runtime.GC(); time.Now().After(deadline) {
			t.Fatal("a ticket that nobody can reach is still extended")
		}
	}
}

// REQ-TICKET-REACH: the client keeps renewing a ticket while the program has a reference to it. A
// reference to a channel or context that signals the ticket's loss also counts.
func TestATicketIsRenewedWhileItsChannelOrContextIsReachable(t *testing.T) {
	for name, take := range map[string]func(*Ticket) any{
		"the ticket":  func(ticket *Ticket) any { return ticket },
		"its channel": func(ticket *Ticket) any { return ticket.Done() },
		"its context": func(ticket *Ticket) any {
			ctx, _ := ticket.Context(context.Background())
			return ctx
		},
	} {
		ticket, isExtended := renewed()
		taken := take(ticket)
		ticket = nil
		collect(t)
		collect(t)
		if !isExtended() {
			t.Errorf("%s does not keep it", name)
		}
		runtime.KeepAlive(taken)
	}
}

func TestACancelledContextLetsItsTicketBeCollected(t *testing.T) {
	ticket, isExtended := renewed()
	_, cancel := ticket.Context(context.Background())
	cancel()
	ticket = nil
	cancel = nil
	for deadline := time.Now().Add(patience); isExtended(); collect(t) {
		if time.Now().After(deadline) {
			t.Fatal("still extended")
		}
	}
}

// Garbage collection never causes a lock to be lost while a WithTicket callback is running, even if
// the callback keeps no reference to the ticket.
func TestATicketIsNotCollectedDuringWithTicket(t *testing.T) {
	ticket, isExtended := renewed()
	must(t, ticket.scope(context.Background(), func(context.Context, *Ticket) error {
		collect(t)
		collect(t)
		if !isExtended() {
			t.Error("lost to the garbage collector")
		}
		return nil
	}))
}

// If the program discards a channel that still contains a ticket, the client stops renewing the
// ticket, which then expires on the server.
func TestATicketInADiscardedChannelExpires(t *testing.T) {
	s, ctx := sharedServer(t), testContext(t)
	lines := &safeBuffer{}
	c := s.dial(Logger(lines.logger()))
	func() {
		results := make(chan *Ticket, 1)
		ticket, err := c.Acquire(ctx, keyOf(t), Lease(3*unit))
		must(t, err)
		results <- ticket
	}()
	s.eventually("the key is free", func() bool {
		runtime.GC()
		tickets, _ := s.counts()
		return tickets == 0
	})
	c.driver.log.drain(patience)
	if !lines.has("dropped without a release") {
		t.Errorf("got log %q, want the warning about a ticket dropped without a release", lines.text.String())
	}
}
