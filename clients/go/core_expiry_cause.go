package ticketing

import "fmt"

// Why a lease ran out. The cause is only added to messages, and changes nothing that is sent.

const (
	// jitterNs is the longest delay that doesn't count as lateness.
	jitterNs = 100 * nsPerMs
	// lateDivisor gives the part of a lease by which a client must be late to blame the program. Two
	// blocked steps of half a lease lose a ticket, and make its deadlines a sixth of the lease late.
	lateDivisor = 6
	// backlogMin is how many computing goroutines can delay a read by a second.
	backlogMin = 50

	causeLateGrant = "its lease had ended when the client read the grant"
)

// overdueNs returns how long the ticket's deadline has been waiting, unless that is mere jitter.
func (t *heldTicket) overdueNs(nowNs int64) int64 {
	dueNs := t.expiresNs
	if t.extending == nil {
		dueNs = min(dueNs, t.extendNs)
	}
	if nowNs-dueNs <= jitterNs {
		return 0
	}
	return nowNs - dueNs
}

// explainExpiry says why the lease ran out. The ticket must still be in the held state.
func (t *heldTicket) explainExpiry(c *core, nowNs int64) string {
	if !t.autoExtend && t.extending == nil {
		if t.stoppedByCollection {
			return "automatic renewal had stopped, because the program kept no reference to the ticket"
		}
		return "its lease ended, and automatic renewal (AutoExtend) is off"
	}
	lateNs := t.lateNs + t.overdueNs(nowNs)
	if t.autoExtend && !t.wasOffline && lateNs*lateDivisor >= int64(t.leaseMs)*nsPerMs {
		tenths := lateNs / (nsPerS / 10)
		return fmt.Sprintf("the client ran at least %d.%d s late, because the program was blocked or paused",
			tenths/10, tenths%10)
	}
	return "no renewal was confirmed in time" + c.backlogHint()
}

// backlogHint explains why a reply may be unread although the client's timers are punctual: Go runs
// a goroutine at once when its timer fires, but last when its socket becomes readable.
func (c *core) backlogHint() string {
	if c.settings.backlog == nil {
		return ""
	}
	waiting := c.settings.backlog()
	if waiting < backlogMin {
		return ""
	}
	return fmt.Sprintf("; %d goroutines were waiting for each processor, and the client reads replies only after them,"+
		" so limit how many compute at once", waiting)
}
