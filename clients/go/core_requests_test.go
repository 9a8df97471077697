package ticketing

import (
	"bytes"
	"testing"
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// REQ-TICKET-EXPIRY: to calculate when a ticket expires, the client notes the time just before it
// sends the acquire request. It then adds the lease duration and the wait time that the server
// reports. Both are reduced by 0.2% to allow for clock drift.
func TestExpiryCountsFromTheSendTimeMinusTheDriftMargin(t *testing.T) {
	r := readyRig(t)
	req, c := r.acquire(fixed(1000), "k")
	queued := r.now
	r.expectSent("acquire key=k lease_ms=1000 request_id=1 wait_ms=4294967295")
	r.pass(300 * time.Millisecond)
	r.granted(req.id, 7, 200)
	ticket := r.succeeded(c).ticket
	if want := queued + 1200*nsPerMs - 2_400_000; ticket.expiresNs != want || ticket.token != 7 {
		t.Fatalf("expires at %d, want %d", ticket.expiresNs, want)
	}
	if got, want := r.kinds(), "connected granted"; got != want {
		t.Fatalf("got events %q, want %q", got, want)
	}
}

func TestTheDefaultLeaseIsRenewedAutomatically(t *testing.T) {
	r := quietRig(t)
	req, c := r.acquire(acquireOptions{}, "k")
	r.expectSent("acquire key=k lease_ms=30000 request_id=1 wait_ms=4294967295")
	r.granted(req.id, 7, 0)
	r.succeeded(c)
	r.pass(9 * time.Second)
	r.expectSent()
	r.pass(time.Second)
	r.expectSent("extend key=k lease_ms=30000 request_id=2 token=7")
	r.reply("extended", frameFields{"request_id": uint64(2), "lease_ms": uint64(30000)})
	if got, want := r.kinds(), "connected granted extended"; got != want {
		t.Fatalf("got events %q, want %q", got, want)
	}
}

func TestATryFailsIfHeldOrUnanswered(t *testing.T) {
	r := readyRig(t)
	req, c := r.acquire(waiting(1000, 0), "k")
	r.sent()
	r.replyWithID("timed_out", req.id)
	r.failedWith(c, ErrHeld)
	_, c = r.acquire(waiting(1000, 0), "k")
	r.sent()
	r.pass(4 * time.Second)
	r.receive(nil)
	r.core.link.silence.receivedNs = r.now // The server is alive but doesn't answer the request.
	r.pass(6 * time.Second)
	result := r.outcome(c)
	if err, is := result.err.(*Error); !is || err.Kind != KindConnection || !err.Timeout() {
		t.Fatalf("got error %v, want a timeout of KindConnection", result.err)
	}
	for _, f := range r.sent() {
		if f.name != "ping" && f.String() != "cancel acquire_id=2 key=k request_id=3" {
			t.Fatalf("sent %v, want only pings and the cancel of request 2", f)
		}
	}
}

// REQ-BOUND-WAIT: while the client is connected, an acquire request times out 1 s after its
// deadline. While the client is disconnected, the request times out exactly at the deadline.
func TestAWaitTimesOutLocallyIfNoServerReplies(t *testing.T) {
	r := readyRig(t)
	_, c := r.acquire(waiting(1000, 2000), "k")
	r.sent()
	r.pass(2900 * time.Millisecond)
	r.waits(c)
	r.pass(100 * time.Millisecond)
	r.failedWith(c, ErrTimeout)
	r.expectSent("cancel acquire_id=1 key=k request_id=2")
	_, c = r.acquire(waiting(1000, 2000), "k")
	r.loseConnection()
	r.pass(1999 * time.Millisecond)
	r.waits(c)
	r.pass(time.Millisecond)
	r.failedWith(c, ErrTimeout)
	if got, want := r.kinds(), "connected timed_out disconnected timed_out"; got != want {
		t.Fatalf("got events %q, want %q", got, want)
	}
}

func TestAnErrorReplyFailsOnlyItsRequest(t *testing.T) {
	r := readyRig(t)
	req, c := r.acquire(acquireOptions{}, "k")
	r.sent()
	r.replyWithID("overloaded", req.id)
	r.failedWith(c, ErrOverloaded)
	for code, sentinel := range map[uint64]error{
		wire.ErrorLeaseTooLong: ErrInvalidArgument, wire.ErrorForbidden: ErrAuth,
	} {
		req, c = r.acquire(acquireOptions{}, "k")
		r.sent()
		r.failed(req.id, code, "no")
		r.failedWith(c, sentinel)
	}
	if len(r.disconnects) != 0 {
		t.Fatal("the connection was left")
	}
	req, c = r.acquire(acquireOptions{}, "k")
	_, other := r.acquire(acquireOptions{}, "l")
	r.sent()
	r.failed(req.id, wire.ErrorBadFrame, "key")
	r.failedWith(c, ErrProtocol)
	r.waits(other)
	r.dropped("after bad_frame")
}

// REQ-RESEND-ALL REQ-RESEND-CHECK: after reconnecting, the client resends its unanswered requests
// unchanged, in id order. It then sends an extend request for each held ticket, in token order.
func TestAReconnectResendsRequestsAndRevalidatesTickets(t *testing.T) {
	r := readyRig(t)
	second := r.hold("b", 60_000, 9)
	r.hold("a", 60_000, 4)
	_, c := r.acquire(acquireOptions{}, "renewed")
	r.sent()
	r.granted(3, 11, 0)
	r.succeeded(c)
	_, waits := r.acquire(waiting(1000, 60_000), "c")
	_, set := r.acquire(acquireOptions{}, "y", "x", "y")
	released := r.release(second)
	var first []byte
	first = r.core.requests.appendOutput(first, r.now)
	r.loseConnection()
	r.backOff()
	if r.connects[1] != hostA {
		t.Fatalf("got attempts %v, want %v second", r.connects, hostA)
	}
	r.welcome(wire.RoleStandalone, "")
	if r.hello["connection"] != uint64(2) {
		t.Fatalf("got hello %v, want connection 2", r.hello)
	}
	again := r.core.requests.appendOutput(nil, r.now)
	if !bytes.HasPrefix(again, first) {
		t.Fatalf("resent %x, want it to begin with %x", again, first)
	}
	extends := append(wire.ExtendFrame(7, 4, 1, "a"), wire.ExtendFrame(8, 11, 30_000, "renewed")...)
	if !bytes.Equal(again[len(first):], extends) {
		t.Fatalf("sent %x after the resent requests, want %x", again[len(first):], extends)
	}
	r.replyWithID("not_held", 6) // The first attempt succeeded.
	r.succeeded(released)
	r.replyWithID("not_held", 7)
	r.waits(waits)
	r.waits(set)
	if got, want := r.kinds(), "connected granted granted granted disconnected connected released lost"; got != want {
		t.Fatalf("got events %q, want %q", got, want)
	}
}

func TestRequestsAreSentOnlyAfterTheWelcome(t *testing.T) {
	r := newRig(t)
	_, c := r.acquire(acquireOptions{}, "k")
	r.greet()
	r.expectSent()
	r.reply("welcome", r.welcomeFields(wire.RoleStandalone, 5, ""))
	r.expectSent("acquire key=k lease_ms=30000 request_id=1 wait_ms=4294967295")
	r.waits(c)
}

// REQ-STOP-CLEAN: no matter when a call is cancelled, it leaves no waiter or ticket behind.
func TestCancellationLeavesNoWaiterOrTicket(t *testing.T) {
	r := readyRig(t)
	unsent, _ := r.acquire(acquireOptions{}, "a")
	r.core.abandon(unsent, r.now)
	r.expectSent()
	sent, _ := r.acquire(acquireOptions{}, "b")
	r.sent()
	r.core.abandon(sent, r.now)
	r.expectSent("cancel acquire_id=2 key=b request_id=3")
	r.granted(2, 5, 0) // It crossed the cancel, and has no effect.
	r.replyWithID("cancelled", 3)
	granted, c := r.acquire(acquireOptions{}, "c")
	r.sent()
	r.granted(4, 6, 0)
	r.succeeded(c)
	r.core.abandon(granted, r.now)
	r.expectSent("release key=c request_id=5 token=6")
	if len(r.disconnects) != 0 || len(r.core.tickets.held) != 0 {
		t.Fatalf("got disconnects %v and %d tickets, want none", r.disconnects, len(r.core.tickets.held))
	}
	ping, err := r.core.ping(newCall(), r.now)
	if err != nil {
		t.Fatal(err)
	}
	r.expectSent("ping echo=6")
	r.core.abandon(ping, r.now)
	r.reply("ping", frameFields{"echo": uint64(6)})
	r.expectSent()
}

// A cancel request is resent until the server answers it.
func TestCancelIsResent(t *testing.T) {
	r := readyRig(t)
	req, _ := r.acquire(acquireOptions{}, "b")
	r.sent()
	r.core.abandon(req, r.now)
	r.sent()
	r.reconnect()
	r.expectSent("cancel acquire_id=1 key=b request_id=2")
	r.replyWithID("cancelled", 2)
	r.reconnect()
	r.expectSent()
}

func TestPingSucceedsAndWaitingForAnOwnKeyWarns(t *testing.T) {
	r := readyRig(t)
	c := newCall()
	if _, err := r.core.ping(c, r.now); err != nil {
		t.Fatal(err)
	}
	r.expectSent("ping echo=1")
	r.reply("ping", frameFields{"echo": uint64(1)})
	r.succeeded(c)
	r.hold("k", 60_000, 3)
	r.acquire(acquireOptions{}, "k")
	r.sent()
	for range 4 {
		r.pass(3 * time.Second)
		r.core.link.silence.receivedNs, r.core.link.silence.sentNs = r.now, r.now
	}
	if last := r.logs[len(r.logs)-1]; last != `still waiting for "k" after 10s, which this client holds itself (locks are not reentrant)` {
		t.Fatalf("got log line %q, want the warning about a key that the client holds itself", last)
	}
}

// REQ-SHUT-ORDER: closing the client sends all cancel and release requests in one batch. They are
// sorted and numbered in the order of the original acquire requests.
func TestCloseCancelsAndReleasesInAcquireOrder(t *testing.T) {
	r := readyRig(t)
	_, waits := r.acquire(acquireOptions{}, "w")
	held := r.hold("h", 60_000, 5)
	r.acquire(acquireOptions{}, "v")
	releasedBefore := r.hold("r", 60_000, 6)
	released := r.release(releasedBefore)
	r.sent()
	_, unsent := r.acquire(acquireOptions{}, "u")
	closed := newCall()
	r.core.close(closed, r.now)
	r.run()
	r.expectSent("cancel acquire_id=1 key=w request_id=7", "release key=h request_id=8 token=5", "cancel acquire_id=3 key=v request_id=9")
	r.failedWith(waits, ErrClosed)
	r.failedWith(unsent, ErrClosed)
	r.waits(closed)
	if _, err := r.core.acquire([]string{"x"}, acquireOptions{}, newCall(), r.now); err == nil {
		t.Fatal("an acquire after close was accepted, want an error")
	}
	r.replyWithID("released", 5)
	r.succeeded(released)
	for _, id := range []uint64{7, 9} {
		r.replyWithID("cancelled", id)
	}
	r.replyWithID("released", 8)
	r.succeeded(closed)
	if r.closed != 1 || held.state != lost {
		t.Fatalf("got %d shutdowns and ticket state %v, want 1 and lost", r.closed, held.state)
	}
}

func TestCloseTimesOutAfterASecond(t *testing.T) {
	r := readyRig(t)
	r.hold("h", 60_000, 5)
	closed := newCall()
	r.core.close(closed, r.now)
	r.run()
	r.sent()
	r.pass(time.Second)
	r.succeeded(closed)
	again := newCall()
	r.core.close(again, r.now)
	r.run()
	r.succeeded(again)
	if r.closed != 1 || r.core.deadlines.nextNs() != never {
		t.Fatalf("got %d shutdowns and deadline %d, want 1 and never", r.closed, r.core.deadlines.nextNs())
	}
}
