package ticketing

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// suspectingRig returns a client whose leader, in slot 0 with a keep-alive of 2 s, has just been
// sent an early ping. The URL is a name for three nodes.
func suspectingRig(t *testing.T, changes ...func(*coreSettings)) *rig {
	r := newRig(t, append(changes, func(s *coreSettings) { s.endpoints = []endpoint{{host: "nodes", port: 1}} })...)
	r.resolved("10.0.0.1")
	r.greetAs(wire.ModeCluster, 0)
	r.hello = r.sent()[0].fields
	r.reply("welcome", r.welcomeFields(wire.RoleLeader, 2, hostA.String()))
	r.acquire(acquireOptions{}, "k")
	r.sent()
	r.pass(249 * time.Millisecond)
	r.expectSent()
	r.pass(time.Millisecond)
	r.expectSent("ping echo=0")
	return r
}

func (r *rig) greetAs(mode, slot byte) {
	r.greeting = fmt.Appendf(nil, "TICKET\x04\x05%c%cnonce%011d", mode, slot, r.serial)
	r.receive(r.greeting)
}

func (r *rig) expectAttempts(count int) {
	r.t.Helper()
	if len(r.addresses) != count {
		r.t.Fatalf("got attempts %q, want %d", r.addresses, count)
	}
}

// REQ-ALIVE-EARLY REQ-SCOUT-START REQ-SCOUT-WHERE REQ-SCOUT-LEAVE
func TestAScoutTriesTheOtherAddressesOfAName(t *testing.T) {
	r := suspectingRig(t)
	own := r.serial
	r.pass(999 * time.Millisecond)
	r.expectAttempts(2)
	r.pass(time.Millisecond)
	r.resolved("10.0.0.1", "10.0.0.2", "10.0.0.3")
	r.pass(wire.ClientConnectTimeoutSeveralMs * time.Millisecond)
	r.greetAs(wire.ModeCluster, 2)
	if slices.Contains(r.disconnects, own) {
		t.Fatal("the client left before it knew of another leader")
	}
	r.hello = decodeRequest(t, r.scoutHellos[0]).fields
	r.reply("welcome", r.welcomeFields(wire.RoleFollower, 2, leader.String()))
	if !slices.Equal(r.addresses[2:], []string{"", "10.0.0.2", "10.0.0.3", leader.host}) || !slices.Contains(r.disconnects, own) {
		t.Fatalf("got addresses %q and disconnects %v, want the other addresses, then the leader, and a disconnect of %d",
			r.addresses, r.disconnects, own)
	}
}

// REQ-ALIVE-STOPPED REQ-ALIVE-DEAD
func TestALateTimerPostponesTheSilenceCheckOnlyOnce(t *testing.T) {
	r := suspectingRig(t)
	for _, attempts := range []int{2, 3} {
		r.now += 10 * nsPerS
		r.core.onTime(r.now)
		r.run()
		r.expectAttempts(attempts)
	}
	if got, want := r.kinds(), "connected disconnected"; got != want {
		t.Fatalf("got events %q, want %q", got, want)
	}
}
