package ticketing

import (
	"testing"
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

func (r *rig) stall(d time.Duration) {
	r.now += int64(d)
	r.core.stalled(int64(d))
	r.core.onTime(r.now)
	r.run()
}

// REQ-HOST-STALL
func TestAStallProlongsTheGreetingTimeout(t *testing.T) {
	r := newRig(t)
	r.pass(time.Second)
	r.stall(time.Minute)
	r.pass(2*time.Second - 1)
	r.waits(r.opened)
	r.pass(1)
	r.failedWith(r.opened, ErrConnection)
}

// REQ-HOST-STALL
func TestAStallProlongsTheReplyTimeoutOfEarlierCallsOnly(t *testing.T) {
	r := readyRig(t)
	_, before := r.acquire(waiting(1000, 0), "a")
	_, queued := r.acquire(waiting(1000, 9000), "b")
	r.stall(time.Minute)
	r.reply("ping", frameFields{"echo": uint64(0)})
	_, after := r.acquire(waiting(1000, 0), "c")
	r.pass(10*time.Second - 1)
	for _, c := range []*call{before, queued, after} {
		r.waits(c)
	}
	r.pass(1)
	r.failedWith(before, ErrConnection)
	r.failedWith(queued, ErrTimeout)
	r.failedWith(after, ErrConnection)
}

// REQ-HOST-STALL REQ-HOST-EXPIRED
func TestAStallEndsALeaseButNotTheConnection(t *testing.T) {
	r := readyRig(t)
	ticket := r.hold("k", 5000, 9)
	r.stall(time.Minute)
	if ticket.state != lost {
		t.Fatalf("ticket state = %v, want lost", ticket.state)
	}
	if r.pass(5*time.Second - 1); len(r.disconnects) != 0 {
		t.Fatal("the stall was counted as the server's silence")
	}
	if r.pass(1); len(r.disconnects) != 1 {
		t.Fatal("the silent connection was kept")
	}
}

// REQ-HOST-STALL REQ-ALIVE-DEAD
func TestTheFirstTryAfterAThawSucceedsAlthoughTheConnectionHasDied(t *testing.T) {
	r := readyRig(t)
	r.stall(time.Minute)
	request, tried := r.acquire(waiting(30_000, 0), "k")
	r.sent()
	if r.pass(5 * time.Second); len(r.disconnects) != 1 {
		t.Fatal("the connection was kept for more than a keep-alive interval after the ping")
	}
	r.welcome(wire.RoleStandalone, "")
	if resent := r.sent(); len(resent) != 1 || resent[0].name != "acquire" {
		t.Fatalf("sent %v, want the acquire again", resent)
	}
	r.granted(request.id, 9, 0)
	r.succeeded(tried)
}

// REQ-HOST-STALL
func TestAStallProlongsTheWaitForThePingsReply(t *testing.T) {
	r := readyRig(t)
	r.pass(6 * time.Second)
	r.expectSent("ping echo=0")
	r.stall(time.Minute)
	if r.pass(4*time.Second - 1); len(r.disconnects) != 0 {
		t.Fatal("the stall was counted as the server's time to reply")
	}
	if r.pass(1); len(r.disconnects) != 1 {
		t.Fatal("the silent connection was kept")
	}
}

// REQ-HOST-STALL REQ-SHUT-BOUND: the first round began before the call, when the server may have
// been down.
func TestStallsProlongCloseUntilARoundOfItsOwnFails(t *testing.T) {
	for _, c := range []struct{ failedRounds, stallS, stalls int }{{0, 1, 5}, {1, 1, 5}, {2, 1, 2}, {0, 60, 2}} {
		r := readyRig(t)
		r.hold("k", 600_000, 9)
		r.loseConnection()
		r.backOff()
		closed := newCall()
		r.core.close(closed, r.now)
		for range c.failedRounds {
			r.backOff()
			r.loseConnection()
		}
		for range c.stalls {
			r.waits(closed)
			r.stall(time.Duration(c.stallS) * time.Second)
		}
		r.succeeded(closed)
	}
}

// REQ-HOST-STALL
func TestRepeatedStallsGetAGraceOnlyOncePerSecondOfRunning(t *testing.T) {
	var watch stallWatch
	now, graces := int64(1000*nsPerS), 0
	for range 25 {
		watch.expectedNs = now + 100*nsPerMs
		now = watch.expectedNs + 5*nsPerS
		if watch.take(now) > 5*nsPerS {
			graces++
		}
	}
	if graces != 3 {
		t.Fatalf("got %d grace periods, want 3", graces)
	}
}
