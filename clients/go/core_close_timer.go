package ticketing

import "github.com/ticketing-project/ticketing/clients/go/internal/wire"

const (
	closeTimeoutNs = wire.ClientCloseTimeoutMs * nsPerMs
	closeTotalNs   = 5 * closeTimeoutNs
	closeTickNs    = 50 * nsPerMs
)

// closeTimer counts the time of Close in short ticks, because only a late timer shows a stall.
type closeTimer struct {
	calledNs, dueNs, endNs int64
	// The first of the failedRounds doesn't count, because it may have begun before the call.
	failedRounds int
}

func newCloseTimer(nowNs int64) closeTimer {
	return closeTimer{calledNs: nowNs, dueNs: nowNs, endNs: nowNs + closeTimeoutNs}
}

// tick sets dueNs to the next tick, and reports whether any time is left.
func (t *closeTimer) tick(nowNs int64) bool {
	lateNs, limitNs := nowNs-t.dueNs, t.calledNs+closeTotalNs
	if t.dueNs < t.calledNs+closeTimeoutNs {
		t.endNs += lateNs // Even past the limit, or one long stall would leave keys held.
	} else if t.failedRounds < 2 && t.endNs < limitNs {
		t.endNs = min(t.endNs+lateNs, limitNs)
	}
	t.dueNs = min(nowNs+closeTickNs, t.endNs)
	return nowNs < t.endNs
}
