package ticketing

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// refuse fails the current connection attempt with an auth error.
func (r *rig) refuse() {
	r.t.Helper()
	r.greet()
	r.failed(0, wire.ErrorAuthFailed, "")
}

// REQ-CONNECT-AUTH REQ-CONNECT-AUTHKEEP: an auth error fails pending calls, but release and cancel
// requests stay queued until a server accepts them.
func TestAnAuthErrorKeepsReleasesAndCancels(t *testing.T) {
	r := readyRig(t)
	ticket := r.hold("held", 60_000, 3)
	_, acquiring := r.acquire(acquireOptions{}, "waited")
	released := r.release(ticket)
	r.sent()
	_, unsent := r.acquire(acquireOptions{}, "unsent")
	pinging := newCall()
	if _, err := r.core.ping(pinging, r.now); err != nil {
		t.Fatal(err)
	}
	r.loseConnection()
	r.refuse()
	for _, c := range []*call{acquiring, released, unsent, pinging} {
		r.failedWith(c, ErrAuth)
	}
	r.pass(999 * time.Millisecond)
	if len(r.connects) != 2 {
		t.Fatalf("got attempts %v before the retry was due, want 2", r.connects)
	}
	r.pass(time.Millisecond)
	again := r.release(ticket)
	r.waits(again)
	r.welcome(wire.RoleStandalone, "")
	r.expectSent("release key=held request_id=3 token=3", "cancel acquire_id=2 key=waited request_id=6")
	r.replyWithID("released", 3)
	r.succeeded(again)
	r.replyWithID("cancelled", 6)
	r.reconnect()
	r.expectSent()
}

// REQ-CONNECT-AUTHRETRY: if authentication fails while a release request is pending, the client
// tries to reconnect once a second. It keeps trying for the length of the lease or for 40 s,
// whichever is longer. A new call triggers an immediate retry.
func TestAnAuthErrorIsRetriedForTheLeaseOrFortySeconds(t *testing.T) {
	for leaseMs, seconds := range map[uint32]int{1000: 40, 50_000: 50} {
		r := readyRig(t)
		ticket := r.hold("k", leaseMs, 3)
		r.release(ticket)
		r.sent()
		r.loseConnection()
		r.refuse()
		rounds := 1
		for range 100 {
			before := len(r.connects)
			r.pass(time.Second)
			if len(r.connects) > before {
				rounds++
				r.refuse()
			}
		}
		if rounds != seconds+1 || len(r.core.requests.pending) != 0 {
			t.Errorf("lease %d ms: got %d rounds and %d pending requests, want %d and 0", leaseMs, rounds, len(r.core.requests.pending), seconds+1)
		}
		r.succeeded(r.release(ticket)) // REQ-BOUND-QUEUED: it was held when it was released.
	}
	r := readyRig(t)
	ticket := r.hold("k", 60_000, 3)
	r.release(ticket)
	r.loseConnection()
	r.refuse()
	if r.release(ticket); len(r.connects) != 3 {
		t.Errorf("got attempts %v after a new call, want 3", r.connects)
	}
}

// The client handles an auth error on an established connection just as it would during the
// handshake, and then reconnects.
func TestAnAuthErrorAfterTheHandshakeFailsCallsAndKeepsCleanups(t *testing.T) {
	r := readyRig(t)
	ticket := r.hold("k", 60_000, 3)
	released := r.release(ticket)
	_, acquiring := r.acquire(acquireOptions{}, "l")
	given, _ := r.acquire(acquireOptions{}, "m")
	r.sent()
	r.core.abandon(given, r.now)
	r.failed(0, wire.ErrorAuthFailed, "")
	r.failedWith(released, ErrAuth)
	r.failedWith(acquiring, ErrAuth)
	r.welcome(wire.RoleStandalone, "")
	r.expectSent("release key=k request_id=2 token=3", "cancel acquire_id=4 key=m request_id=5",
		"cancel acquire_id=3 key=l request_id=6")
}

// The client keeps trying to renew a held ticket after an auth error.
func TestRenewalContinuesAfterAnAuthError(t *testing.T) {
	r := readyRig(t)
	req, c := r.acquire(acquireOptions{}, "k")
	r.sent()
	r.granted(req.id, 7, 0)
	ticket := r.succeeded(c).ticket
	r.loseConnection()
	r.refuse()
	r.pass(10 * time.Second)
	r.refuse()
	r.pass(time.Second)
	r.welcome(wire.RoleStandalone, "")
	r.expectSent("extend key=k lease_ms=30000 request_id=3 token=7")
	if ticket.state != held {
		t.Fatalf("ticket state = %v, want held", ticket.state)
	}
}

// REQ-SHUT-TAKENOVER: if a taken_over error arrives while Close is waiting for a reply, the client
// does not start a second shutdown.
func TestATakeoverDuringCloseShutsDownOnce(t *testing.T) {
	r := readyRig(t)
	r.hold("k", 60_000, 3)
	first, second := newCall(), newCall()
	r.core.close(first, r.now)
	r.core.close(second, r.now)
	r.run()
	r.sent()
	r.waits(first)
	r.failed(0, wire.ErrorTakenOver, "by 127.0.0.1")
	r.succeeded(first)
	r.succeeded(second)
	r.pass(time.Minute)
	if r.closed != 1 {
		t.Fatalf("the core shut down %d times, want 1", r.closed)
	}
}

// REQ-CONNECT-RESET: if a server keeps disconnecting immediately after it replies, the client
// limits itself to about 25 reconnection attempts per second.
func TestReconnectsToAFlappingServerAreRateLimited(t *testing.T) {
	r := readyRig(t)
	r.hold("k", 3_600_000, 3)
	for start := r.now; r.now < start+10*nsPerS && len(r.connects) < 1000; {
		before := len(r.connects)
		for r.loseConnection(); len(r.connects) == before; {
			r.pass(time.Millisecond)
		}
		r.welcome(wire.RoleStandalone, "")
		id := r.sent()[0].fields["request_id"]
		r.reply("extended", frameFields{"request_id": id, "lease_ms": uint64(3_600_000)})
	}
	if count := len(r.connects); count < 150 || count > 250 {
		t.Fatalf("got %d connections in 10s, want 150 to 250", count)
	}
}

// REQ-ERROR-CAUSE: if a call times out while no server is reachable, the returned error explains
// why the connection failed and wraps the underlying error.
func TestATimeoutWithoutAServerHasItsCause(t *testing.T) {
	r := readyRig(t)
	_, acquiring := r.acquire(waiting(1000, 2000), "k")
	pinging := newCall()
	if _, err := r.core.ping(pinging, r.now); err != nil {
		t.Fatal(err)
	}
	r.loseConnection()
	for range 20 {
		r.backOff()
		r.loseConnection()
	}
	r.pass(10 * time.Second)
	for c, sentinel := range map[*call]error{acquiring: ErrTimeout, pinging: ErrConnection} {
		err := r.outcome(c).err
		if !errors.Is(err, sentinel) || !errors.Is(err, errCut) || !strings.Contains(err.Error(), "10.0.0.1:5225: cut") {
			t.Errorf("got error %v, want %v with the endpoint and the cause %v", err, sentinel, errCut)
		}
	}
}
