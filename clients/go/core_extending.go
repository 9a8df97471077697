package ticketing

import (
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// Extending leases and handing tickets over.

// extend starts a caller-initiated lease extension. If the ticket already has an extend request in
// flight, the new request is queued behind it.
func (d *ticketDesk) extend(t *heldTicket, leaseMs uint32, c *call, nowNs int64) *request {
	r := d.core.newRequest(wire.OpExtend, c, nowNs)
	r.ticket, r.leaseMs = t, leaseMs
	if err := d.notUsable(t, nowNs); err != nil {
		d.core.requests.fail(r, err)
	} else if t.extending != nil {
		t.deferred = append(t.deferred, r)
	} else {
		d.issueExtend(t, r, nowNs)
	}
	return r
}

func (d *ticketDesk) notUsable(t *heldTicket, nowNs int64) error {
	switch {
	case d.loseIfOver(t, nowNs):
		return lostError(t)
	case t.state != held:
		return newError(KindNotHeld, "the ticket for %s is %s", quoted(t.shownKeys), t.state)
	}
	return nil
}

func (d *ticketDesk) extendByItself(t *heldTicket, nowNs int64) {
	t.extendNs = never
	switch {
	case t.state == confirming:
		d.sendExtend(t, t.leaseMs, forConfirming, nowNs)
	case t.autoExtend:
		d.sendExtend(t, t.leaseMs, forRenewal, nowNs)
	default:
		d.sendExtend(t, wire.LeaseMsMin, forRenewal, nowNs)
	}
}

func (d *ticketDesk) sendExtend(t *heldTicket, leaseMs uint32, why purpose, nowNs int64) {
	r := d.core.newRequest(wire.OpExtend, nil, nowNs)
	r.ticket, r.leaseMs, r.purpose = t, leaseMs, why
	d.issueExtend(t, r, nowNs)
}

func (d *ticketDesk) issueExtend(t *heldTicket, r *request, nowNs int64) {
	r.id = d.core.requests.takeID()
	r.frame = wire.ExtendFrame(r.id, t.token, r.leaseMs, t.keys[0])
	r.boundNs = r.calledNs + d.core.settings.replyTimeoutNs
	t.extending = r
	d.core.deadlines.set(&r.alarm, r, r.boundNs)
	d.core.requests.issue(r, nowNs)
}

// extendAnswered handles the reply to a successful extend request.
func (d *ticketDesk) extendAnswered(r *request, leaseMs uint32, nowNs int64) {
	t := r.ticket
	if t.extending == r {
		t.extending = nil
	}
	if r.settled {
		d.extendSettled(t, nowNs)
		return
	}
	if t.state == confirming {
		d.prolong(t, r.queuedNs, leaseMs)
		d.core.requests.settle(r, outcome{})
		d.handOut(t, nowNs)
		return
	}
	if d.loseIfOver(t, nowNs) {
		d.core.requests.fail(r, lostError(t))
		return
	}
	if t.state == held {
		d.prolong(t, r.queuedNs, leaseMs)
		if d.core.settings.observed {
			d.core.emit(notify{Extended{t.shownKeys, t.token, time.Duration(max(0, t.expiresNs-nowNs))}})
		}
	}
	d.core.requests.settle(r, outcome{})
	d.extendSettled(t, nowNs)
}

// extendRefused handles a not_held reply to an extend request, which means that the ticket is gone.
func (d *ticketDesk) extendRefused(r *request, nowNs int64) {
	t := r.ticket
	if t.extending == r {
		t.extending = nil
	}
	if r.settled {
		d.extendSettled(t, nowNs)
		return
	}
	if t.state == held || t.state == confirming {
		t.gone = true
		d.lose(t, LostNotHeld)
	}
	if t.state == lost {
		d.core.requests.fail(r, lostError(t))
	} else {
		d.core.requests.fail(r, newError(KindNotHeld, "the ticket for %s was released", quoted(t.shownKeys)))
	}
}

// extendFailed is called when an extend request has failed but the ticket may still be held. The
// client retries with a new request if necessary.
func (d *ticketDesk) extendFailed(r *request, err error, nowNs int64) {
	t := r.ticket
	d.core.requests.fail(r, err)
	if t.extending == r {
		t.extending = nil
		needed := t.autoExtend || r.purpose != forCaller
		if needed && (t.state == held || t.state == confirming) {
			t.extendNs = nowNs + wire.ClientExtendRetryMs*nsPerMs
		}
	}
	d.extendSettled(t, nowNs)
}

// extendSettled sends a ticket's next queued extend request once the previous one has completed.
func (d *ticketDesk) extendSettled(t *heldTicket, nowNs int64) {
	for len(t.deferred) > 0 && t.extending == nil {
		r := t.deferred[0]
		t.deferred = t.deferred[1:]
		if r.settled {
			continue
		}
		err := d.notUsable(t, nowNs)
		if err == nil && nowNs >= d.core.withStalls(r, r.calledNs+d.core.settings.replyTimeoutNs) {
			err = replyTimeout("an earlier extend was not answered in time")
		}
		if err != nil {
			d.core.requests.fail(r, err)
		} else {
			d.issueExtend(t, r, nowNs)
		}
	}
	d.setDue(t)
}

// handOver immediately stops managing the ticket, and returns a reference that another client can
// use to adopt it. If an extend request is in flight, the client does not wait for the reply or
// resend the request.
func (d *ticketDesk) handOver(t *heldTicket, nowNs int64) (string, error) {
	if err := d.notUsable(t, nowNs); err != nil {
		return "", err
	}
	d.leave(t, handedOver, nil)
	d.failWaiting(t, newError(KindNotHeld, "the ticket for %s was handed over", quoted(t.shownKeys)))
	return formatReference(t.token, t.keys[0]), nil
}
