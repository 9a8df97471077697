package ticketing

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func sparingRig(t *testing.T) *rig {
	t.Helper()
	return readyRig(t, func(s *coreSettings) { s.releaseOnClose = false })
}

func (r *rig) beginClose() *call {
	closed := newCall()
	r.core.close(closed, r.now)
	r.run()
	return closed
}

func (r *rig) expectUnreleased(want ...string) {
	r.t.Helper()
	got := slices.DeleteFunc(slices.Clone(r.logs), func(line string) bool { return !strings.Contains(line, "unreleased") })
	if !slices.EqualFunc(got, want, strings.Contains) {
		r.t.Fatalf("got the warnings %q, want ones with %q", got, want)
	}
}

// REQ-SHUT-OPTION REQ-SHUT-LEFT
func TestCloseCancelsAWaiterAndLeavesAHeldTicket(t *testing.T) {
	r := sparingRig(t)
	ticket := r.hold("h", 60_000, 5)
	_, waits := r.acquire(acquireOptions{}, "w")
	r.sent()
	closed := r.beginClose()
	r.expectSent("cancel acquire_id=2 key=w request_id=3")
	r.failedWith(waits, ErrClosed)
	r.replyWithID("cancelled", 3)
	r.pass(999 * time.Millisecond)
	r.waits(closed)
	r.pass(time.Millisecond)
	r.succeeded(closed)
	r.failedWith(r.release(ticket), ErrLost)
	r.expectSent()
	r.expectUnreleased(`the client was closed with 1 unreleased ticket ("h"), whose keys stay locked until their leases end;` +
		" release each ticket before you close the client, or turn on ReleaseOnClose if no work can still be running")
}

// REQ-SHUT-LEFT
func TestCloseNamesTheOldestThreeTickets(t *testing.T) {
	r := sparingRig(t)
	for n := range uint64(5) {
		r.hold(fmt.Sprint("k", n), 60_000, 9-n)
	}
	r.beginClose()
	r.pass(time.Second)
	r.expectUnreleased(`5 unreleased tickets ("k0", "k1", "k2" and 2 more),`)
}

// REQ-SHUT-OPTION REQ-SHUT-IDLE
func TestCloseEndsWithTheLastHoldersRelease(t *testing.T) {
	r := sparingRig(t)
	tickets := []*heldTicket{r.hold("a", 60_000, 5), r.hold("b", 60_000, 6)}
	closed := r.beginClose()
	for at, ticket := range tickets {
		r.waits(closed)
		id := uint64(3 + at)
		released := r.release(ticket)
		r.expectSent(fmt.Sprintf("release key=%s request_id=%d token=%d", ticket.keys[0], id, ticket.token))
		r.replyWithID("released", id)
		r.failedWith(released, ErrLost)
	}
	r.succeeded(closed)
	r.expectUnreleased()
}

// REQ-SHUT-ORDER
func TestCloseReleasesTheTicketsThatNoCallerGets(t *testing.T) {
	r := sparingRig(t)
	crossed, _ := r.acquire(acquireOptions{}, "crossed")
	confirming, _ := r.acquire(acquireOptions{}, "confirming")
	r.sent()
	r.granted(crossed.id, 5, 0)
	r.granted(confirming.id, 6, 86_400_000)
	r.sent()
	closed := r.beginClose()
	r.expectSent("release key=confirming request_id=4 token=6")
	r.core.abandon(crossed, r.now)
	r.expectSent("release key=crossed request_id=5 token=5")
	r.replyWithID("released", 4)
	r.replyWithID("released", 5)
	r.succeeded(closed)
	r.expectUnreleased()
}
