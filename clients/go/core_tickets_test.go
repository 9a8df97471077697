package ticketing

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// REQ-TICKET-LONGWAIT: if the clock-drift margin is large relative to the lease, the client
// confirms the lease with an extend request before returning the ticket.
func TestAGrantAfterALongWaitIsConfirmed(t *testing.T) {
	r := readyRig(t)
	req, c := r.acquire(waiting(100, 60_000), "k")
	r.sent()
	r.granted(req.id, 7, 50_000)
	r.waits(c)
	r.expectSent("extend key=k lease_ms=100 request_id=2 token=7")
	queued := r.now
	r.reply("extended", frameFields{"request_id": uint64(2), "lease_ms": uint64(80)})
	ticket := r.succeeded(c).ticket
	if want := queued + 80*nsPerMs - 160_000; ticket.expiresNs != want {
		t.Fatalf("expires at %d, want %d", ticket.expiresNs, want)
	}
	req, c = r.acquire(waiting(100, 60_000), "k")
	r.sent()
	r.granted(req.id, 8, 50_000)
	r.sent()
	r.replyWithID("not_held", req.id+1)
	r.failedWith(c, ErrLost)
}

func TestAGrantThatArrivesExpiredFailsTheAcquire(t *testing.T) {
	r := readyRig(t)
	req, c := r.acquire(fixed(100), "k")
	r.sent()
	r.pass(200 * time.Millisecond)
	r.granted(req.id, 7, 0)
	r.failedWith(c, ErrLost)
}

// REQ-LOST-ONCE: the client reports each lost ticket only once. The test covers three causes of
// loss: a "dropped" frame, a not_held reply to an extend request, and an expired lease.
func TestALossIsReportedOnceWithItsReason(t *testing.T) {
	r := readyRig(t)
	byDropped, byNotHeld, byClock := r.hold("d", 60_000, 1), r.hold("n", 60_000, 2), r.hold("c", 500, 3)
	r.kinds()
	r.reply("dropped", frameFields{"token": uint64(1), "reason": uint64(wire.DropOperator)})
	r.reply("dropped", frameFields{"token": uint64(1), "reason": uint64(wire.DropOperator)})
	r.reply("dropped", frameFields{"token": uint64(77), "reason": uint64(wire.DropOperator)})
	req, c := r.extend(byNotHeld, 1000)
	r.sent()
	r.replyWithID("not_held", req.id)
	r.failedWith(c, ErrLost)
	r.pass(499 * time.Millisecond)
	if got, want := r.kinds(), "lost lost lost"; got != want {
		t.Fatalf("got events %q, want %q", got, want)
	}
	for ticket, reason := range map[*heldTicket]LostReason{byDropped: LostOperator, byNotHeld: LostNotHeld, byClock: LostExpired} {
		if ticket.state != lost || ticket.lostReason != reason {
			t.Fatalf("got state %v and reason %v, want lost and %v", ticket.state, ticket.lostReason, reason)
		}
		_, c := r.extend(ticket, 1000)
		r.failedWith(c, ErrLost)
	}
	r.expectSent()
	r.failedWith(r.release(byDropped), ErrLost)
	r.failedWith(r.release(byNotHeld), ErrLost)
	r.expectSent()
	released := r.release(byClock) // It expired only locally; the server may still hold it.
	r.expectSent("release key=c request_id=5 token=3")
	r.replyWithID("released", 5)
	r.failedWith(released, ErrLost)
	r.failedWith(r.release(byClock), ErrLost)
}

func TestNoReleaseIsSentForAnExpiredTicketThatTheServerDropped(t *testing.T) {
	r := readyRig(t)
	ticket := r.hold("k", 500, 3)
	r.pass(600 * time.Millisecond)
	r.reply("dropped", frameFields{"token": uint64(3), "reason": uint64(wire.DropLeaseOver)})
	r.failedWith(r.release(ticket), ErrLost)
	r.expectSent()
}

func TestAReleaseAfterCloseDoesNotHang(t *testing.T) {
	r := readyRig(t)
	ticket := r.hold("old", 1000, 3)
	later := r.hold("new", 100_000, 4)
	for _, t := range []*heldTicket{ticket, later} { // A minute later, the core forgets the first.
		r.now = t.expiresNs
		r.core.tickets.markLostIfExpired(t, r.now)
	}
	r.core.close(newCall(), r.now)
	r.run()
	r.failedWith(r.release(ticket), ErrLost)
	r.expectSent()
}

func TestExpiredTicketsAreForgotten(t *testing.T) {
	var e expiredTickets
	for token := range uint64(1000) {
		e.add(&heldTicket{token: token, expiresNs: int64(token) * nsPerS})
	}
	if len(e.byToken) != 61 || len(e.oldest) != 61 {
		t.Fatalf("got %d tickets in the map and %d in the queue, want 61 in each", len(e.byToken), len(e.oldest))
	}
}

// REQ-LOST-ONEEXTEND: only one extend request is in flight at a time.
func TestExtendsAreSentOneAtATimeAndNeverShortenTheLease(t *testing.T) {
	r := readyRig(t)
	ticket := r.hold("k", 60_000, 3)
	first, c1 := r.extend(ticket, 90_000)
	second, c2 := r.extend(ticket, 120_000)
	r.expectSent("extend key=k lease_ms=90000 request_id=2 token=3")
	r.reply("extended", frameFields{"request_id": first.id, "lease_ms": uint64(90_000)})
	r.succeeded(c1)
	r.expectSent("extend key=k lease_ms=120000 request_id=3 token=3")
	before := ticket.expiresNs
	r.reply("extended", frameFields{"request_id": second.id, "lease_ms": uint64(1_000)})
	r.succeeded(c2)
	if ticket.expiresNs != before {
		t.Fatalf("expires at %d, want %d as before", ticket.expiresNs, before)
	}
}

// REQ-LOST-RETRY: a failed extend request is retried a second later.
func TestFailedRenewalIsRepeated(t *testing.T) {
	r := readyRig(t)
	req, c := r.acquire(acquireOptions{lease: new(uint32(3000))}, "k")
	r.sent()
	r.granted(req.id, 3, 0)
	r.succeeded(c)
	r.pass(time.Second)
	r.expectSent("extend key=k lease_ms=3000 request_id=2 token=3")
	r.failed(2, wire.ErrorLeaseTooLong, "")
	r.pass(999 * time.Millisecond)
	r.expectSent()
	r.pass(time.Millisecond)
	r.expectSent("extend key=k lease_ms=3000 request_id=3 token=3")
}

// REQ-BOUND-RELEASE REQ-SCOPE-IDEMPOTENT: releasing a ticket is idempotent. If the server does not
// reply, the call times out at the end of the lease or after one second, whichever is later.
func TestReleaseIsIdempotentAndStaysQueuedAfterATimeout(t *testing.T) {
	r := readyRig(t)
	ticket := r.hold("k", 60_000, 3)
	first, second := r.release(ticket), r.release(ticket)
	r.expectSent("release key=k request_id=2 token=3")
	r.replyWithID("released", 2)
	r.succeeded(first)
	r.succeeded(second)
	r.succeeded(r.release(ticket))
	_, c := r.extend(ticket, 1000)
	r.failedWith(c, ErrNotHeld)
	gone := r.release(r.hold("k", 60_000, 4))
	r.sent()
	r.replyWithID("not_held", 4)
	r.failedWith(gone, ErrLost)
	unanswered := r.hold("k", 100, 5)
	c = r.release(unanswered)
	r.sent()
	r.pass(999 * time.Millisecond)
	r.waits(c)
	r.pass(time.Millisecond)
	r.succeeded(c) // REQ-BOUND-QUEUED
	r.reconnect()
	r.expectSent("release key=k request_id=6 token=5")
	r.replyWithID("not_held", 6)
	r.succeeded(r.release(unanswered))
}

// REQ-HANDOVER-ENDS REQ-HANDOVER-UNANSWERED: a hand-over completes immediately, even with requests
// in flight.
func TestHandOverIsImmediateAndFailsPendingExtends(t *testing.T) {
	r := readyRig(t, func(s *coreSettings) { s.keyPrefix = "p/" })
	ticket := r.hold("ä b", 60_000, 3)
	req, extending := r.extend(ticket, 60_000)
	_, deferred := r.extend(ticket, 60_000)
	r.sent()
	reference, err := r.core.tickets.handOver(ticket, r.now)
	r.run()
	if reference != "3:p%2F%C3%A4%20b" || err != nil {
		t.Fatalf("handOver() = %q, %v, want token 3 and the escaped key with its prefix", reference, err)
	}
	r.failedWith(extending, ErrNotHeld)
	r.failedWith(deferred, ErrNotHeld)
	if _, err := r.core.tickets.handOver(ticket, r.now); !errors.Is(err, ErrNotHeld) {
		t.Fatalf("second handOver: got error %v, want ErrNotHeld", err)
	}
	r.reply("extended", frameFields{"request_id": req.id, "lease_ms": uint64(60_000)}) // Has no effect.
	r.reply("dropped", frameFields{"token": uint64(3), "reason": uint64(wire.DropLeaseOver)})
	r.succeeded(r.release(ticket)) // The client no longer owns the ticket.
	r.expectSent()
	if ticket.state != handedOver || len(r.disconnects) != 0 {
		t.Fatalf("got state %v and disconnects %v, want handed over and none", ticket.state, r.disconnects)
	}
	r.reconnect()
	r.expectSent()
}

func TestAnExtendIsNotSentAgainAfterAHandOver(t *testing.T) {
	r := readyRig(t)
	ticket := r.hold("k", 60_000, 3)
	r.extend(ticket, 60_000)
	r.sent()
	r.loseConnection()
	if _, err := r.core.tickets.handOver(ticket, r.now); err != nil {
		t.Fatal(err)
	}
	r.welcome(wire.RoleStandalone, "")
	r.expectSent()
}

func TestAdoptSucceedsOnlyIfTheServerHasTheTicket(t *testing.T) {
	r := readyRig(t, func(s *coreSettings) { s.keyPrefix = "p/" })
	adopted, refused := newCall(), newCall()
	if _, err := r.core.adopt("3:p%2F%C3%A4%20b", fixed(5000), adopted, r.now); err != nil {
		t.Fatal(err)
	}
	r.expectSent("extend key=p/ä b lease_ms=5000 request_id=1 token=3")
	r.reply("extended", frameFields{"request_id": uint64(1), "lease_ms": uint64(5000)})
	if got := r.succeeded(adopted).ticket; got.token != 3 || got.shownKeys[0] != "p/ä b" {
		t.Fatalf("got token %d and keys %q, want 3 and p/ä b", got.token, got.shownKeys)
	}
	r.core.adopt("9:k", fixed(5000), refused, r.now)
	r.sent()
	r.replyWithID("not_held", 2)
	r.failedWith(refused, ErrNotHeld)
}

// REQ-TICKET-REACH: if the program no longer references a ticket, the client logs a warning and
// lets the lease expire.
func TestAnUnreachableTicketWarnsAndExpires(t *testing.T) {
	r := readyRig(t)
	req, c := r.acquire(acquireOptions{}, "k")
	r.sent()
	r.granted(req.id, 7, 0)
	ticket := r.succeeded(c).ticket
	r.core.tickets.onUnreachable(ticket, r.now)
	r.run()
	if last := r.logs[len(r.logs)-1]; !strings.Contains(last, `"k" with token 7 was dropped without a release`) {
		t.Fatalf("got log line %q, want the warning about a ticket dropped without a release", last)
	}
	for ticket.state == held {
		r.pass(time.Second)
		r.core.link.silence.receivedNs = r.now
		for _, f := range r.sent() {
			if f.name != "ping" {
				t.Fatalf("sent %v, want only pings", f)
			}
		}
	}
	if r.now > 1031*nsPerS || ticket.state != lost {
		t.Fatalf("at %d ns, ticket state = %v, want lost by 1031 s", r.now, ticket.state)
	}
	released := r.hold("l", 60_000, 8)
	r.release(released)
	logged := len(r.logs)
	r.core.tickets.onUnreachable(released, r.now)
	if r.run(); len(r.logs) != logged {
		t.Fatalf("got log %q, want nothing for a released ticket", r.logs[logged:])
	}
}

// When the server reports that a client has been replaced by a newer one with the same id, the old
// client closes and its tickets are lost.
func TestATakeoverClosesTheClientAndLosesItsTickets(t *testing.T) {
	r := readyRig(t)
	ticket := r.hold("k", 60_000, 3)
	_, c := r.acquire(acquireOptions{}, "l")
	r.sent()
	r.failed(0, wire.ErrorTakenOver, "by 127.0.0.1")
	r.failedWith(c, ErrClosed)
	if ticket.state != lost || ticket.lostReason != LostTakenOver || r.closed != 1 {
		t.Fatalf("got state %v, reason %v and %d shutdowns, want lost, taken_over and 1",
			ticket.state, ticket.lostReason, r.closed)
	}
	if _, err := r.core.ping(newCall(), r.now); err == nil {
		t.Fatal("a ping after the takeover was accepted, want an error")
	}
}

// REQ-SHUT-LOST: a closing client first notifies the program that the tickets are lost, and only
// then releases them on the server.
func TestCloseLosesTickets(t *testing.T) {
	r := readyRig(t)
	ticket := r.hold("k", 60_000, 3)
	var heard []error
	ticket.listeners = append(ticket.listeners, &endListener{ended: func(err error) { heard = append(heard, err) }})
	logged := len(r.logs)
	r.core.close(newCall(), r.now)
	r.run()
	var end *Error
	if len(heard) != 1 || !errors.As(heard[0], &end) || end.Reason != LostClosed {
		t.Fatalf("the listener got %v, want one loss with reason closed", heard)
	}
	if len(r.logs) != logged {
		t.Errorf("got log %q, want nothing from close", r.logs[logged:])
	}
	r.expectSent("release key=k request_id=2 token=3")
}

func TestListenersAreNotifiedOnceOfALossOrRelease(t *testing.T) {
	r := readyRig(t)
	for name, end := range map[string]func(*heldTicket){
		"loss":    func(held *heldTicket) { r.core.tickets.dropped(held.token, LostOperator, r.now) },
		"release": func(held *heldTicket) { r.release(held) },
	} {
		var heard []error
		ticket := r.hold("k", 60_000, uint64(10+len(name)))
		ticket.listeners = append(ticket.listeners, &endListener{ended: func(err error) { heard = append(heard, err) }})
		end(ticket)
		end(ticket)
		r.run()
		if len(heard) != 1 || (heard[0] != nil) != (name == "loss") {
			t.Fatalf("%s: the listener got %v, want one call, with an error only for a loss", name, heard)
		}
	}
}

// Pending calls on a ticket fail when the ticket is lost or released, or the client is closed.
func TestQueuedExtendsFailWhenTheirTicketEnds(t *testing.T) {
	for name, end := range map[string]struct {
		end  func(r *rig, ticket *heldTicket)
		with error
	}{
		"loss": {func(r *rig, ticket *heldTicket) {
			r.reply("dropped", frameFields{"token": ticket.token, "reason": uint64(wire.DropOperator)})
		}, ErrLost},
		"release": {func(r *rig, ticket *heldTicket) { r.release(ticket) }, ErrNotHeld},
		"close": {func(r *rig, _ *heldTicket) {
			r.core.settings.releaseOnClose = false
			r.core.close(newCall(), r.now)
			r.run()
		}, ErrLost},
	} {
		r := readyRig(t)
		ticket := r.hold("k", 60_000, 3)
		unanswered, extending := r.extend(ticket, 1000)
		_, deferred := r.extend(ticket, 2000)
		_, cancelled := r.extend(ticket, 3000)
		r.core.abandon(ticket.deferred[1], r.now)
		r.sent()
		end.end(r, ticket)
		r.failedWith(deferred, end.with)
		r.waits(cancelled)
		if name == "release" { // The extend was already sent, so it gets its own reply.
			r.waits(extending)
			r.reply("extended", frameFields{"request_id": unanswered.id, "lease_ms": uint64(60_000)})
			r.succeeded(extending)
		} else {
			r.failedWith(extending, end.with)
		}
	}
}

func TestAnUnansweredExtendTimesOutAndKeepsTheTicket(t *testing.T) {
	r := readyRig(t)
	ticket := r.hold("k", 60_000, 3)
	_, first := r.extend(ticket, 1000)
	_, second := r.extend(ticket, 2000)
	r.sent()
	r.pass(5 * time.Second)
	r.sent()
	r.reply("ping", frameFields{"echo": uint64(0)})
	r.pass(5 * time.Second)
	for _, c := range []*call{first, second} {
		err, is := r.outcome(c).err.(*Error)
		if !is || err.Kind != KindConnection || !err.Timeout() {
			t.Fatalf("got error %v, want a timeout of KindConnection", err)
		}
	}
	r.reply("extended", frameFields{"request_id": uint64(2), "lease_ms": uint64(60_000)})
	if len(r.disconnects) != 0 || ticket.state != held {
		t.Fatalf("after a late reply, got disconnects %v and state %v, want none and held", r.disconnects, ticket.state)
	}
}

func TestNotHeldAfterAReleaseFailsTheExtendWithErrNotHeld(t *testing.T) {
	r := readyRig(t)
	ticket := r.hold("k", 60_000, 3)
	req, extending := r.extend(ticket, 1000)
	r.release(ticket)
	r.sent()
	r.replyWithID("not_held", req.id)
	r.failedWith(extending, ErrNotHeld)
}

func TestADuplicateOrCancelledAdoptCreatesNoTicket(t *testing.T) {
	r := readyRig(t)
	r.hold("k", 60_000, 3)
	c := newCall()
	if _, err := r.core.adopt("3:k", acquireOptions{}, c, r.now); err != nil {
		t.Fatal(err)
	}
	r.sent()
	r.reply("extended", frameFields{"request_id": uint64(2), "lease_ms": uint64(30_000)})
	r.failedWith(c, ErrNotHeld)
	given, err := r.core.adopt("4:k", acquireOptions{}, newCall(), r.now)
	if err != nil {
		t.Fatal(err)
	}
	r.sent()
	r.core.abandon(given, r.now)
	r.reply("extended", frameFields{"request_id": given.id, "lease_ms": uint64(30_000)})
	if len(r.core.tickets.held) != 1 {
		t.Fatal("an abandoned adoption made a ticket")
	}
}

// When a key is granted after a long wait, the client asks the server to confirm the lease before
// returning the ticket. The client keeps trying after a reconnect, but gives up if the call is
// cancelled, the wait times out or the client is closed.
func TestConfirmationIsRetriedUntilCancelCloseOrTimeout(t *testing.T) {
	start := func() (*rig, *request, *call) {
		r := readyRig(t)
		req, c := r.acquire(waiting(100, 60_000), "k")
		r.sent()
		r.pass(50 * time.Millisecond)
		r.granted(req.id, 7, 50_000)
		r.sent()
		return r, req, c
	}
	r, req, _ := start()
	r.core.abandon(req, r.now)
	r.expectSent("release key=k request_id=3 token=7")
	r, _, c := start()
	r.core.close(newCall(), r.now)
	r.run()
	r.failedWith(c, ErrClosed)
	r.expectSent("release key=k request_id=3 token=7")
	r, _, c = start()
	r.reconnect()
	r.expectSent("extend key=k lease_ms=100 request_id=2 token=7")
	r.waits(c)
	r, _, c = start()
	r.failed(2, wire.ErrorLeaseTooLong, "")
	r.pass(time.Second)
	r.expectSent("extend key=k lease_ms=100 request_id=3 token=7")
	r.loseConnection()
	r.pass(59 * time.Second)
	r.failedWith(c, ErrTimeout)
}

// REQ-DEFAULT-FIXED
func TestALeaseIsRenewedUnlessAutoExtendIsOff(t *testing.T) {
	on, off := new(true), new(false)
	for name, c := range map[string]struct {
		ofClient, ofCall *bool
		isRenewed        bool
	}{
		"unset":                          {nil, nil, true},
		"off in the call":                {nil, off, false},
		"off in the client":              {off, nil, false},
		"off in the client, on for call": {off, on, true},
	} {
		r := readyRig(t, func(s *coreSettings) { s.defaults.autoExtend = c.ofClient })
		options := acquireOptions{lease: new(uint32(3000)), autoExtend: c.ofCall}
		r.acquire(options, "a")
		_, err := r.core.adopt("8:b", options, newCall(), r.now)
		must(t, err)
		r.sent()
		r.granted(1, 7, 0)
		r.reply("extended", frameFields{"request_id": uint64(2), "lease_ms": uint64(3000)})
		r.pass(time.Second)
		want := 0
		if c.isRenewed {
			want = 2
		}
		if got := r.sent(); len(got) != want {
			t.Errorf("%s: sent %v after a third of the lease, want %d renewals", name, got, want)
		}
	}
}
