package ticketing

import (
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// Extending leases and handing tickets over.

// extend starts a caller-initiated lease extension. If the ticket already has an extend request in
// flight, the new request is queued behind it.
func (tt *ticketTable) extend(t *heldTicket, leaseMs uint32, c *call, nowNs int64) *request {
	r := tt.core.newRequest(wire.OpExtend, c, nowNs)
	r.ticket, r.leaseMs = t, leaseMs
	if err := tt.notUsable(t, nowNs); err != nil {
		tt.core.requests.fail(r, err)
	} else if t.extending != nil {
		t.deferred = append(t.deferred, r)
	} else {
		tt.issueExtend(t, r, nowNs)
	}
	return r
}

func (tt *ticketTable) notUsable(t *heldTicket, nowNs int64) error {
	switch {
	case tt.markLostIfExpired(t, nowNs):
		return lostError(t)
	case t.state != held:
		return newError(KindNotHeld, "the ticket for %s is %s", quoted(t.shownKeys), t.state)
	}
	return nil
}

func (tt *ticketTable) sendAutoExtend(t *heldTicket, nowNs int64) {
	if t.state == held {
		t.lateNs += t.overdueNs(nowNs)
	}
	t.extendNs = never
	switch {
	case t.state == confirming:
		tt.sendExtend(t, t.leaseMs, forConfirming, nowNs)
	case t.autoExtend:
		tt.sendExtend(t, t.leaseMs, forRenewal, nowNs)
	default:
		tt.sendExtend(t, wire.LeaseMsMin, forRenewal, nowNs)
	}
}

func (tt *ticketTable) sendExtend(t *heldTicket, leaseMs uint32, why purpose, nowNs int64) {
	r := tt.core.newRequest(wire.OpExtend, nil, nowNs)
	r.ticket, r.leaseMs, r.purpose = t, leaseMs, why
	tt.issueExtend(t, r, nowNs)
}

func (tt *ticketTable) issueExtend(t *heldTicket, r *request, nowNs int64) {
	r.id = tt.core.requests.takeID()
	r.frame = wire.ExtendFrame(r.id, t.token, r.leaseMs, t.keys[0])
	r.timeoutAtNs = r.calledNs + tt.core.settings.replyTimeoutNs
	t.extending = r
	tt.core.deadlines.set(&r.alarm, r, r.timeoutAtNs)
	tt.core.requests.issue(r, nowNs)
}

// onExtended handles the reply to a successful extend request.
func (tt *ticketTable) onExtended(r *request, leaseMs uint32, nowNs int64) {
	t := r.ticket
	if t.extending == r {
		t.extending = nil
	}
	if r.settled {
		tt.sendNextDeferred(t, nowNs)
		return
	}
	if t.state == confirming {
		tt.updateExpiry(t, r.queuedNs, leaseMs)
		tt.core.requests.settle(r, outcome{})
		tt.deliver(t, nowNs)
		return
	}
	if tt.markLostIfExpired(t, nowNs) {
		tt.core.requests.fail(r, lostError(t))
		return
	}
	if t.state == held {
		tt.updateExpiry(t, r.queuedNs, leaseMs)
		if tt.core.settings.observed {
			tt.core.emit(notify{Extended{t.shownKeys, t.token, time.Duration(max(0, t.expiresNs-nowNs))}})
		}
	}
	tt.core.requests.settle(r, outcome{})
	tt.sendNextDeferred(t, nowNs)
}

// onNotHeld handles a not_held reply to an extend request, which means that the ticket is gone.
func (tt *ticketTable) onNotHeld(r *request, nowNs int64) {
	t := r.ticket
	if t.extending == r {
		t.extending = nil
	}
	if r.settled {
		tt.sendNextDeferred(t, nowNs)
		return
	}
	if t.state == held || t.state == confirming {
		t.isGoneOnServer = true
		tt.markLost(t, LostNotHeld)
	}
	if t.state == lost {
		tt.core.requests.fail(r, lostError(t))
	} else {
		tt.core.requests.fail(r, newError(KindNotHeld, "the ticket for %s was released", quoted(t.shownKeys)))
	}
}

// onExtendFailed is called when an extend request has failed but the ticket may still be held. The
// client retries with a new request if necessary.
func (tt *ticketTable) onExtendFailed(r *request, err error, nowNs int64) {
	t := r.ticket
	tt.core.requests.fail(r, err)
	if t.extending == r {
		t.extending = nil
		needed := t.autoExtend || r.purpose != forCaller
		if needed && (t.state == held || t.state == confirming) {
			t.extendNs = nowNs + wire.ClientExtendRetryMs*nsPerMs
		}
	}
	tt.sendNextDeferred(t, nowNs)
}

// sendNextDeferred sends a ticket's next queued extend request once the previous one has completed.
func (tt *ticketTable) sendNextDeferred(t *heldTicket, nowNs int64) {
	for len(t.deferred) > 0 && t.extending == nil {
		r := t.deferred[0]
		t.deferred = t.deferred[1:]
		if r.settled {
			continue
		}
		err := tt.notUsable(t, nowNs)
		if err == nil && nowNs >= tt.core.withStalls(r, r.calledNs+tt.core.settings.replyTimeoutNs) {
			err = replyTimeout("an earlier extend was not answered in time")
		}
		if err != nil {
			tt.core.requests.fail(r, err)
		} else {
			tt.issueExtend(t, r, nowNs)
		}
	}
	tt.scheduleDeadline(t)
}

// handOver immediately stops managing the ticket, and returns a reference that another client can
// use to adopt it. If an extend request is in flight, the client does not wait for the reply or
// resend the request.
func (tt *ticketTable) handOver(t *heldTicket, nowNs int64) (string, error) {
	if err := tt.notUsable(t, nowNs); err != nil {
		return "", err
	}
	tt.remove(t, handedOver, nil)
	tt.failExtends(t, newError(KindNotHeld, "the ticket for %s was handed over", quoted(t.shownKeys)))
	return formatReference(t.token, t.keys[0]), nil
}
