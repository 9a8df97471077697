package ticketing

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// ticketState is a stage in a ticket's life cycle.
type ticketState int

const (
	// confirming means that the ticket was granted after a long wait, so the client must confirm
	// the remaining lease with an extend request before returning the ticket to the caller.
	confirming ticketState = iota
	held
	releasing
	released
	lost
	handedOver
)

func (s ticketState) String() string {
	return [...]string{"not confirmed", "held", "being released", "released", "lost", "handed over"}[s]
}

// heldTicket is the core's record of a granted lock. [Ticket] is its public handle.
type heldTicket struct {
	alarm
	token           uint64
	keys, shownKeys []string
	leaseMs         uint32
	autoExtend      bool
	acquireID       uint64
	// acquire is the request that obtained this ticket. It is nil once the caller is no longer
	// waiting for the ticket.
	acquire    *request
	grantedNs  int64
	expiresNs  int64
	state      ticketState
	lostReason LostReason
	// expiryCause says why the lease ran out. It is empty if the ticket was lost in another way.
	expiryCause string
	// lateNs is how late the renewals since the last confirmed one were sent, in all.
	lateNs int64
	// extendNs is the time of the next automatic renewal.
	extendNs int64
	// extending is the in-flight extend request, if any. Later extend requests wait in the deferred
	// queue.
	extending *request
	deferred  []*request
	// refusalLogged is true once a forbidden renewal has been logged, so that retries stay quiet.
	refusalLogged bool
	// wasOffline is true if a round of connection attempts has failed since the last confirmed
	// renewal.
	wasOffline bool
	// stoppedByCollection is true if renewal was on until the Ticket was garbage-collected.
	stoppedByCollection bool
	// isGoneOnServer is true if no more requests will be sent for this ticket, either because the
	// client has shut down or because the server reported that the ticket no longer exists.
	isGoneOnServer bool
	release        *request
	releaseCalls   []*call
	releaseErr     error
	listeners      []*endListener
	// done is created on first use and closed when the ticket is lost.
	done chan struct{}
}

// marginNs returns the clock-drift margin: 0.2 % of the given duration, rounded up.
func marginNs(sumNs int64) int64 {
	return (sumNs*wire.ClientExpiryMarginPerMille + 999) / 1000
}

func lostError(t *heldTicket) *Error { return lostErrorWithCause(t, t.expiryCause) }

func lostErrorWithCause(t *heldTicket, expiryCause string) *Error {
	reason := t.lostReason
	if reason == "" {
		reason = LostExpired
	}
	err := newError(KindLost, "the ticket for %s with token %d is lost (%s)", quoted(t.shownKeys), t.token, reason)
	if expiryCause != "" {
		err.text += ": " + expiryCause
	}
	err.Reason = reason
	return err
}

// errorAt returns the ticket's loss, or nil. It changes nothing, and also reports an expiry that the
// core has yet to notice.
func (t *heldTicket) errorAt(c *core, nowNs int64) error {
	switch {
	case t.state == lost:
		return lostError(t)
	case t.state == held && nowNs >= t.expiresNs:
		return lostErrorWithCause(t, t.explainExpiry(c, nowNs))
	}
	return nil
}

// ticketTable manages a client's tickets.
type ticketTable struct {
	core *core
	// held maps tokens to held tickets, including tickets whose lease the server has yet to
	// confirm.
	held map[uint64]*heldTicket
	// byKey lists, for each key, the tokens that held it at byKeyNs, longest holder first.
	byKey   map[string][]uint64
	byKeyNs int64
	expired expiredTickets
	// unreleased has the tickets that close has marked as lost, and whose work may still be running.
	unreleased map[*heldTicket]bool
}

// Ticket creation.

// granted is called when the server grants an acquire request and the caller is still waiting for
// the result.
func (tt *ticketTable) granted(r *request, token uint64, waitedMs uint32, nowNs int64) {
	t := tt.add(token, r, nowNs)
	leaseNs := int64(t.leaseMs) * nsPerMs
	waitedNs := int64(waitedMs) * nsPerMs
	margin := marginNs(waitedNs + leaseNs)
	if margin*wire.ClientLongWaitDivisor > leaseNs {
		tt.sendExtend(t, t.leaseMs, forConfirming, nowNs)
		tt.core.deadlines.set(&r.alarm, r, r.timeoutAtNs) // The caller is still waiting.
		return
	}
	// A server with a fast clock overstates the wait, but the lease can't begin in the future.
	t.expiresNs = min(r.queuedNs+waitedNs+leaseNs-margin, nowNs+leaseNs-marginNs(leaseNs))
	if t.autoExtend {
		t.extendNs = min(r.queuedNs+waitedNs, nowNs) + leaseNs/wire.ClientExtendDivisor
	}
	tt.deliver(t, nowNs)
}

// adopted handles a successful reply to an adopt request. Adopt requests are sent as extend frames.
func (tt *ticketTable) adopted(r *request, leaseMs uint32, nowNs int64) {
	if _, has := tt.held[r.token]; has {
		tt.core.requests.fail(r, newError(KindNotHeld, "this client already holds token %d", r.token))
		return
	}
	t := tt.add(r.token, r, nowNs)
	tt.updateExpiry(t, r.queuedNs, leaseMs)
	tt.deliver(t, nowNs)
}

func (tt *ticketTable) add(token uint64, r *request, nowNs int64) *heldTicket {
	t := &heldTicket{
		token: token, keys: r.keys, shownKeys: r.shownKeys, leaseMs: r.leaseMs, autoExtend: r.autoExtend,
		acquireID: r.id, acquire: r, grantedNs: nowNs, extendNs: never,
	}
	r.ticket = t
	tt.held[token] = t
	return t
}

// hasHeld reports whether one ticket has held one of the keys ever since the given time. Any later
// index can answer that, so grants and releases don't pay for keeping one up to date.
func (tt *ticketTable) hasHeld(keys []string, sinceNs, nowNs int64) bool {
	if tt.byKeyNs <= sinceNs {
		tt.indexByKey(nowNs)
	}
	return slices.ContainsFunc(keys, func(key string) bool {
		for tokens := tt.byKey[key]; len(tokens) > 0; tokens = tokens[1:] {
			if t := tt.held[tokens[0]]; t != nil {
				tt.byKey[key] = tokens
				return t.grantedNs <= sinceNs
			}
		}
		delete(tt.byKey, key)
		return false
	})
}

func (tt *ticketTable) indexByKey(nowNs int64) {
	tt.byKey, tt.byKeyNs = make(map[string][]uint64), nowNs
	byAge := func(a, b *heldTicket) int { return cmp.Compare(a.grantedNs, b.grantedNs) }
	for _, t := range slices.SortedFunc(maps.Values(tt.held), byAge) {
		if t.state == held {
			for _, key := range t.keys {
				tt.byKey[key] = append(tt.byKey[key], t.token)
			}
		}
	}
}

// inOrder returns the held tickets in ascending token order.
func (tt *ticketTable) inOrder() []*heldTicket {
	all := make([]*heldTicket, 0, len(tt.held))
	for _, token := range slices.Sorted(maps.Keys(tt.held)) {
		all = append(all, tt.held[token])
	}
	return all
}

func (tt *ticketTable) deliver(t *heldTicket, nowNs int64) {
	r := t.acquire
	if nowNs >= t.expiresNs {
		t.lostReason, t.expiryCause = LostExpired, causeLateGrant
		tt.remove(t, lost, nil)
		tt.core.requests.fail(r, lostError(t))
		return
	}
	t.state, t.grantedNs, t.acquire = held, nowNs, nil
	tt.scheduleDeadline(t)
	if tt.core.settings.observed {
		tt.core.emit(notify{Granted{t.shownKeys, t.token, time.Duration(nowNs - r.calledNs)}})
	}
	tt.core.requests.settle(r, outcome{ticket: t})
}

// Deadline handling.

func (tt *ticketTable) scheduleDeadline(t *heldTicket) {
	dueNs := never
	if t.state == held {
		dueNs = t.expiresNs
	}
	if t.extending == nil {
		dueNs = min(dueNs, t.extendNs)
	}
	if t.alarm.place == 0 || t.alarm.dueNs != dueNs {
		tt.core.deadlines.set(&t.alarm, t, dueNs)
	}
}

// onDeadline is called when a ticket needs renewing or has expired.
func (tt *ticketTable) onDeadline(t *heldTicket, nowNs int64) {
	if tt.markLostIfExpired(t, nowNs) {
		return
	}
	if nowNs >= t.extendNs && t.extending == nil {
		tt.sendAutoExtend(t, nowNs)
	}
	tt.scheduleDeadline(t)
}

// markLostIfExpired marks the ticket as lost if it has expired, and reports whether it is lost.
func (tt *ticketTable) markLostIfExpired(t *heldTicket, nowNs int64) bool {
	if t.state == held && nowNs >= t.expiresNs {
		tt.expired.add(t)
		t.expiryCause = t.explainExpiry(tt.core, nowNs)
		tt.markLost(t, LostExpired)
	}
	return t.state == lost
}

func (tt *ticketTable) updateExpiry(t *heldTicket, queuedNs int64, leaseMs uint32) {
	leftNs := int64(leaseMs) * nsPerMs
	t.expiresNs = max(t.expiresNs, queuedNs+leftNs-marginNs(leftNs))
	t.extendNs = never
	t.lateNs, t.wasOffline = 0, false
	if t.autoExtend {
		t.extendNs = queuedNs + int64(t.leaseMs)*nsPerMs/wire.ClientExtendDivisor
	}
}

// revalidateTickets sends an extend request for each held ticket, in token order. It skips tickets
// that already have an extend request in flight.
func (tt *ticketTable) revalidateTickets(nowNs int64) {
	for _, t := range tt.inOrder() {
		if !tt.markLostIfExpired(t, nowNs) && t.extending == nil {
			tt.sendAutoExtend(t, nowNs)
			tt.scheduleDeadline(t)
		}
	}
}

// onUnreachable stops renewing a ticket once the program no longer references the ticket or any
// channel or context derived from it.
func (tt *ticketTable) onUnreachable(t *heldTicket, nowNs int64) {
	if tt.markLostIfExpired(t, nowNs) || t.state != held {
		return
	}
	t.stoppedByCollection = t.autoExtend
	t.autoExtend, t.extendNs = false, never
	tt.scheduleDeadline(t)
	tt.core.warn("the ticket for %s with token %d was dropped without a release: it is no longer renewed and"+
		" ends in %v", quoted(t.shownKeys), t.token, time.Duration(t.expiresNs-nowNs).Round(time.Millisecond))
}

// Lost tickets.

// dropped handles a notification that the server dropped a ticket before this client released it.
// Unknown tokens are ignored.
func (tt *ticketTable) dropped(token uint64, reason LostReason, nowNs int64) {
	if t := tt.held[token]; t != nil {
		t.isGoneOnServer = true
		if reason == LostLeaseOver && t.state == held {
			t.expiryCause = t.explainExpiry(tt.core, nowNs)
		}
		tt.markLost(t, reason)
	} else if t := tt.expired.take(token); t != nil {
		t.isGoneOnServer = true
	}
}

// markLost marks the ticket as lost, fails its pending calls and notifies its listeners.
func (tt *ticketTable) markLost(t *heldTicket, reason LostReason) {
	t.lostReason = reason
	err := lostError(t)
	if t.acquire != nil {
		tt.remove(t, lost, err)
		tt.core.requests.fail(t.acquire, err)
		t.acquire = nil
		tt.failExtends(t, err)
		return
	}
	if reason != LostClosed { // The program closed the client, so it needs no warning.
		tt.core.emit(logLine{slog.LevelWarn, err.text})
	}
	if tt.core.settings.observed {
		tt.core.emit(notify{Lost{t.shownKeys, t.token, reason}})
	}
	tt.remove(t, lost, err)
	tt.failExtends(t, err)
}

// failExtends fails any pending extend requests once a ticket is no longer held.
func (tt *ticketTable) failExtends(t *heldTicket, err error) {
	if t.extending != nil {
		tt.core.requests.fail(t.extending, err)
		tt.core.requests.withdraw(t.extending)
		t.extending = nil
	}
	tt.failDeferred(t, err)
}

// failDeferred fails the extend calls that are queued behind the one in flight.
func (tt *ticketTable) failDeferred(t *heldTicket, err error) {
	for _, r := range t.deferred {
		tt.core.requests.fail(r, err)
	}
	t.deferred = nil
}

// remove moves a ticket out of the held state and passes err to its listeners.
func (tt *ticketTable) remove(t *heldTicket, state ticketState, err error) {
	t.state = state
	delete(tt.held, t.token)
	t.extendNs = never
	tt.core.deadlines.clear(&t.alarm)
	if len(t.listeners) > 0 {
		tt.core.emit(ticketEnded{t.listeners, err})
		t.listeners = nil
	}
}

// Releasing tickets.

// releaseTicket releases a ticket. Repeated calls get the same result as the first.
func (tt *ticketTable) releaseTicket(t *heldTicket, c *call, nowNs int64) {
	isLost := tt.markLostIfExpired(t, nowNs)
	var err error
	switch {
	case t.release != nil && !t.release.settled:
		if c != nil {
			t.releaseCalls = append(t.releaseCalls, c)
		}
		tt.core.link.start(nowNs) // After an auth error, the link may be idle.
		return
	case t.release != nil:
		err = t.releaseErr
	case isLost && (t.isGoneOnServer || tt.core.hasEnded()):
		err = lostError(t)
	case t.state == held || t.state == lost || t.state == confirming:
		if c != nil {
			t.releaseCalls = append(t.releaseCalls, c)
		}
		tt.sendRelease(t, nowNs)
		return
	}
	if c != nil {
		tt.core.emit(settled{c, outcome{err: err}})
	}
}

func (tt *ticketTable) sendRelease(t *heldTicket, nowNs int64) {
	if t.state == lost {
		tt.expired.take(t.token)
		delete(tt.unreleased, t)
		t.releaseErr = lostError(t)
	} else {
		tt.remove(t, releasing, nil)
		if len(t.deferred) > 0 {
			// The extend in flight precedes the release and gets its own reply.
			tt.failDeferred(t, newError(KindNotHeld, "the ticket for %s was released", quoted(t.shownKeys)))
		}
	}
	r := tt.core.newRequest(wire.OpRelease, nil, nowNs)
	r.ticket, r.leaseMs = t, t.leaseMs
	t.release = r
	r.id = tt.core.requests.takeID()
	r.frame = wire.ReleaseFrame(r.id, t.token, t.keys[0])
	r.timeoutAtNs = min(max(t.expiresNs, nowNs+wire.ClientReleaseBoundMsMin*nsPerMs), nowNs+tt.core.settings.replyTimeoutNs)
	tt.core.deadlines.set(&r.alarm, r, r.timeoutAtNs)
	tt.core.requests.issue(r, nowNs)
}

// onReleaseReply handles the server's reply to a release request. If the request was resent, a
// not_held reply is assumed to mean that an earlier attempt succeeded.
func (tt *ticketTable) onReleaseReply(r *request, wasReleased bool, nowNs int64) {
	if r.settled {
		return
	}
	if wasReleased || r.sendCount > 1 {
		tt.completeRelease(r, nil, nowNs)
		return
	}
	if r.ticket.lostReason == "" {
		r.ticket.lostReason = LostNotHeld
	}
	tt.completeRelease(r, lostError(r.ticket), nowNs)
}

// completeRelease completes a release and delivers the result to all calls waiting for it. A ticket
// that was already lost stays lost.
func (tt *ticketTable) completeRelease(r *request, err error, nowNs int64) {
	t := r.ticket
	tt.core.requests.settle(r, outcome{})
	if t.releaseErr == nil {
		t.releaseErr = err
	}
	if t.state == releasing {
		t.state = released
		if tt.core.settings.observed && t.releaseErr == nil {
			tt.core.emit(notify{Released{t.shownKeys, t.token, time.Duration(nowNs - t.grantedNs)}})
		}
	}
	tt.notifyReleaseWaiters(t, t.releaseErr)
}

// notifyReleaseWaiters delivers err to the calls that are waiting for a ticket to be released, even
// if the server has not yet answered the release request.
func (tt *ticketTable) notifyReleaseWaiters(t *heldTicket, err error) {
	for _, c := range t.releaseCalls {
		tt.core.emit(settled{c, outcome{err: err}})
	}
	t.releaseCalls = nil
}

// Shutdown.

// markAllLost marks all tickets as lost when the client shuts down. If releasedLater is true, the
// client can still send release requests for them afterwards.
func (tt *ticketTable) markAllLost(reason LostReason, releasedLater bool) {
	for _, t := range tt.inOrder() {
		t.isGoneOnServer = !releasedLater
		tt.markLost(t, reason)
	}
}

// expiredTickets tracks tickets that have expired according to the client's clock, because the
// server may still send "dropped" notifications for them. The server sends such a notification as
// soon as the lease ends, so old entries can safely be discarded.
type expiredTickets struct {
	byToken map[uint64]*heldTicket
	oldest  []*heldTicket
}

const expiredKeptNs = 60 * nsPerS

func (e *expiredTickets) add(t *heldTicket) {
	if e.byToken == nil {
		e.byToken = make(map[uint64]*heldTicket)
	}
	e.byToken[t.token] = t
	e.oldest = append(e.oldest, t)
	for t.expiresNs-e.oldest[0].expiresNs > expiredKeptNs {
		e.take(e.oldest[0].token)
		e.oldest = e.oldest[1:]
	}
}

// take removes and returns the ticket with this token, or returns nil if there is none.
func (e *expiredTickets) take(token uint64) *heldTicket {
	t := e.byToken[token]
	delete(e.byToken, token)
	return t
}
