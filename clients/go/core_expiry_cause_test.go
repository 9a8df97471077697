package ticketing

import (
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

const (
	renewalOff   = "its lease ended, and automatic renewal (AutoExtend) is off"
	notConfirmed = "no renewal was confirmed in time"
	lostTicket   = `the ticket for "k" with token 7 is lost `
)

func ranLate(seconds string) string {
	return "the client ran at least " + seconds + " s late, because the program was blocked or paused"
}

// holdRenewed acquires a ticket with automatic renewal. A lease of 6 s is renewed after 2 s, and
// expires after 5.988 s.
func (r *rig) holdRenewed(leaseMs uint32) *heldTicket {
	r.t.Helper()
	req, c := r.acquire(acquireOptions{lease: &leaseMs}, "k")
	r.sent()
	r.granted(req.id, 7, 0)
	return r.succeeded(c).ticket
}

// block advances the clock by d, and only then lets the core handle its deadlines.
func (r *rig) block(d time.Duration) {
	r.now += int64(d)
	r.core.onTime(r.now)
	r.run()
}

func (r *rig) confirmRenewal(t *heldTicket) {
	r.t.Helper()
	r.sent()
	r.reply("extended", frameFields{"request_id": t.extending.id, "lease_ms": uint64(t.leaseMs)})
}

func (r *rig) expectLossText(err error, ending string) {
	r.t.Helper()
	if want := "ticketing: " + lostTicket + ending; err == nil || err.Error() != want {
		r.t.Fatalf("got  %v\nwant %s", err, want)
	}
}

// expectLoss checks the ticket's error and the log line.
func (r *rig) expectLoss(t *heldTicket, ending string) {
	r.t.Helper()
	r.expectLossText(t.errorAt(r.core, r.now), ending)
	if !slices.Contains(r.logs, lostTicket+ending) {
		r.t.Fatalf("the log lacks %q: %q", lostTicket+ending, r.logs)
	}
}

func TestAnExpirySaysThatRenewalIsOff(t *testing.T) {
	r := quietRig(t)
	ticket := r.hold("k", 6000, 7)
	r.block(time.Minute)
	r.expectLoss(ticket, "(expired): "+renewalOff)
}

func TestAnUnansweredExtendIsNotBlamedOnTheOption(t *testing.T) {
	r := quietRig(t)
	ticket := r.hold("k", 6000, 7)
	_, extend := r.extend(ticket, 6000)
	r.block(9 * time.Second)
	r.expectLoss(ticket, "(expired): "+notConfirmed)
	r.expectLossText(r.outcome(extend).err, "(expired): "+notConfirmed)
}

func TestAnExpiryBlamesTheProgramFromASixthOfTheLease(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		leaseMs uint32
		steps   []time.Duration
		cause   string
	}{
		"on time":                {6000, nil, notConfirmed},
		"one long step":          {6000, []time.Duration{6299 * ms}, ranLate("4.2")},
		"a sixth":                {6000, []time.Duration{3000 * ms}, ranLate("1.0")},
		"less than a sixth":      {6000, []time.Duration{2999 * ms}, notConfirmed},
		"two steps that add up":  {6000, []time.Duration{2600 * ms, 3988 * ms}, ranLate("1.2")},
		"two delays of 100 ms":   {600, []time.Duration{300 * ms, 398800 * time.Microsecond}, notConfirmed},
		"a delay of just 101 ms": {600, []time.Duration{301 * ms}, ranLate("0.1")},
	} {
		t.Run(name, func(t *testing.T) {
			r := quietRig(t)
			ticket := r.holdRenewed(c.leaseMs)
			for _, step := range c.steps {
				r.block(step)
			}
			r.pass(6 * time.Second)
			r.expectLoss(ticket, "(expired): "+c.cause)
		})
	}
}

func TestAConfirmedRenewalForgetsLateness(t *testing.T) {
	r := quietRig(t)
	ticket := r.holdRenewed(6000)
	r.block(5 * time.Second)
	r.confirmRenewal(ticket)
	r.pass(6 * time.Second)
	r.expectLoss(ticket, "(expired): "+notConfirmed)
}

func (r *rig) failRound() {
	for r.core.roundFailure == nil {
		r.backOff()
		r.loseConnection()
	}
}

func TestADeadServerIsNotBlamedOnALateProgram(t *testing.T) {
	r := quietRig(t)
	ticket := r.holdRenewed(6000)
	r.failRound()
	r.block(time.Minute)
	r.expectLoss(ticket, "(expired): "+notConfirmed)
}

func TestAConfirmedRenewalForgetsAnOutage(t *testing.T) {
	r := quietRig(t)
	ticket := r.holdRenewed(6000)
	r.failRound()
	r.welcome(wire.RoleStandalone, "")
	r.confirmRenewal(ticket)
	r.block(7 * time.Second)
	r.expectLoss(ticket, "(expired): "+ranLate("5.0"))
}

func TestOnlyTheNoticeOfAnEndedLeaseGetsACause(t *testing.T) {
	for code, ending := range map[uint64]string{
		wire.DropLeaseOver:   "(lease_over): " + ranLate("5.0"),
		wire.DropOperator:    "(operator)",
		wire.DropOtherClient: "(other_client)",
	} {
		r := quietRig(t)
		ticket := r.holdRenewed(6000)
		r.now += 7 * nsPerS
		r.reply("dropped", frameFields{"token": uint64(7), "reason": code})
		r.expectLoss(ticket, ending)
	}
}

func TestAnExpiryHasItsCauseBeforeTheCoreNotices(t *testing.T) {
	r := quietRig(t)
	ticket := r.holdRenewed(6000)
	r.now += 7 * nsPerS
	r.expectLossText(ticket.errorAt(r.core, r.now), "(expired): "+ranLate("5.0"))
	r.block(time.Second)
	r.pass(time.Second) // The text no longer changes.
	r.expectLoss(ticket, "(expired): "+ranLate("6.0"))
}

func TestAGrantThatIsReadTooLateSaysSo(t *testing.T) {
	r := quietRig(t)
	req, c := r.acquire(fixed(100), "k")
	r.sent()
	r.now += nsPerS
	r.granted(req.id, 7, 0)
	r.expectLossText(r.outcome(c).err, "(expired): its lease had ended when the client read the grant")
}

func TestACollectionIsBlamedOnlyIfItStoppedTheRenewal(t *testing.T) {
	const collected = "automatic renewal had stopped, because the program kept no reference to the ticket"
	for cause, hold := range map[string]func(*rig) *heldTicket{
		collected:  func(r *rig) *heldTicket { return r.holdRenewed(6000) },
		renewalOff: func(r *rig) *heldTicket { return r.hold("k", 6000, 7) },
	} {
		r := quietRig(t)
		ticket := hold(r)
		r.core.tickets.onUnreachable(ticket, r.now)
		r.pass(6 * time.Second)
		r.expectLoss(ticket, "(expired): "+cause)
	}
}

func TestAnExpiryNamesTheGoroutinesThatDelayReplies(t *testing.T) {
	r := quietRig(t)
	r.core.settings.backlog = func() int { return 300 }
	ticket := r.holdRenewed(6000)
	r.pass(6 * time.Second)
	r.expectLoss(ticket, "(expired): "+notConfirmed+"; 300 goroutines were waiting for each processor,"+
		" and the client reads replies only after them, so limit how many compute at once")
}

func TestAClientCountsTheGoroutinesThatWaitForAProcessor(t *testing.T) {
	client, err := NewClient("ticketing://unused")
	must(t, err)
	defer client.Close()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var isDone atomic.Bool
	defer isDone.Store(true)
	for range backlogMin {
		go func() {
			for !isDone.Load() {
				runtime.Gosched()
			}
		}()
	}
	if client.driver.core.backlogHint() == "" {
		t.Errorf("got a backlog of %d, want at least %d", goroutineBacklog(), backlogMin)
	}
}
