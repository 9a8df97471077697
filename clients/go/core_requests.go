package ticketing

import (
	"maps"
	"slices"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

const (
	nsPerMs = int64(1_000_000)
	nsPerS  = int64(1_000_000_000)
)

// opSet is a bit set of client opcodes. Each opcode is a letter and maps to one bit.
type opSet uint32

func ops(letters ...byte) opSet {
	set := opSet(0)
	for _, letter := range letters {
		set |= 1 << (letter - 'A')
	}
	return set
}

func (s opSet) has(op byte) bool { return s&(1<<(op-'A')) != 0 }

var (
	acquires     = ops(wire.OpAcquire, wire.OpAcquireSet, wire.OpAcquireLimited)
	alwaysResent = ops(wire.OpRelease, wire.OpCancel)
)

// purpose records why an extend request was sent, which determines how its reply is handled.
type purpose int

const (
	// forCaller means that the program called Extend.
	forCaller purpose = iota
	// forRenewal marks an extend request that the client sends automatically. The client sends one
	// when a third of the lease has elapsed. It also sends one after reconnecting, to check that
	// the ticket is still held.
	forRenewal
	// forConfirming marks a request that checks whether a newly granted ticket is still valid. If
	// the grant followed a long wait, the client makes this check before returning the ticket to
	// the caller.
	forConfirming
	// forAdopting marks a request to adopt a ticket from another client.
	forAdopting
)

// request tracks a single request to the server. Its id and contents stay the same when it is
// resent.
type request struct {
	alarm
	op       byte
	purpose  purpose
	settled  bool
	id       uint64
	frame    []byte
	call     *call
	calledNs int64
	// queuedNs is a timestamp taken just before the request was last queued.
	queuedNs int64
	// sendCount counts how many times the request has been written to a socket.
	sendCount int
	// sentSerial identifies the connection on which the request was last sent. A reply is valid
	// only on that connection.
	sentSerial uint64
	// isCancelled says that the call waits for the reply to a cancel, which would also release a grant.
	isCancelled bool
	// timeoutAtNs is the request's client-side deadline. If the request is still pending at warnNs,
	// the client logs a warning.
	timeoutAtNs, warnNs int64
	// stalledBeforeNs is the core's stalledNs at the call. Later stalls prolong timeoutAtNs.
	stalledBeforeNs int64
	keys, shownKeys []string
	waitMs, leaseMs uint32
	autoExtend      bool
	hasWaitedLong   bool
	limit           uint16 // As on the wire, or 1 for an exclusive ticket.
	ticket          *heldTicket
	// token identifies the ticket to adopt. Only adopt requests use it.
	token uint64
	// acquireID is the id of the acquire request to cancel. Only cancel requests use it.
	acquireID uint64
}

func (c *core) newRequest(op byte, waiting *call, nowNs int64) *request {
	return &request{op: op, call: waiting, calledNs: nowNs, stalledBeforeNs: c.stalledNs, timeoutAtNs: never, warnNs: never}
}

// requestTable tracks the pending requests.
type requestTable struct {
	core    *core
	lastID  uint64
	pending map[uint64]*request
	// pendingCleanups counts the release and cancel requests among them.
	pendingCleanups int
	longWaits       longWaits
}

// takeID returns the next request id. Numbering does not restart when the client reconnects.
func (t *requestTable) takeID() uint64 {
	t.lastID++
	return t.lastID
}

// inOrder returns the pending requests in ascending id order.
func (t *requestTable) inOrder() []*request {
	all := make([]*request, 0, len(t.pending))
	for _, id := range slices.Sorted(maps.Keys(t.pending)) {
		all = append(all, t.pending[id])
	}
	return all
}

// issue queues a request to be sent as soon as a connection is ready.
func (t *requestTable) issue(r *request, nowNs int64) {
	t.pending[r.id] = r
	if alwaysResent.has(r.op) {
		t.pendingCleanups++
	}
	link := &t.core.link
	if link.ready() {
		r.queuedNs = nowNs
		link.outgoing = append(link.outgoing, outItem{request: r})
	} else {
		link.start(nowNs)
	}
}

// remove takes a request that is in the table out of it.
func (t *requestTable) remove(r *request) {
	delete(t.pending, r.id)
	if alwaysResent.has(r.op) {
		t.pendingCleanups--
	}
}

// dropAbandoned discards abandoned requests after a disconnect, because their replies can no longer
// arrive.
func (t *requestTable) dropAbandoned() {
	maps.DeleteFunc(t.pending, func(_ uint64, r *request) bool {
		return r.settled && !alwaysResent.has(r.op)
	})
}

// match returns the request that corresponds to a reply, or an error if there is none.
func (t *requestTable) match(id uint64, of opSet) (*request, error) {
	r := t.pending[id]
	if r == nil || r.sentSerial != t.core.link.serial || !of.has(r.op) {
		return nil, protocolError("unexpected reply to request %d", id)
	}
	return r, nil
}

// takePending removes and returns the request that corresponds to a reply. It returns an error if
// there is none.
func (t *requestTable) takePending(id uint64, of opSet) (*request, error) {
	r, err := t.match(id, of)
	if err != nil {
		return nil, err
	}
	t.remove(r)
	t.core.link.hasReplied = true
	t.core.deadlines.clear(&r.alarm)
	return r, nil
}

// settle delivers a request's result to its caller. It does nothing if the request already has a
// result.
func (t *requestTable) settle(r *request, result outcome) {
	if r.settled {
		return
	}
	r.settled = true
	if r.hasWaitedLong {
		t.longWaits.end(r)
	}
	t.core.deadlines.clear(&r.alarm)
	if r.call != nil {
		t.core.emit(settled{r.call, result})
		r.call = nil
	}
}

func (t *requestTable) fail(r *request, err error) { t.settle(r, outcome{err: err}) }

// hasPendingCleanup reports whether any release or cancel requests are queued. It first discards
// obsolete requests, meaning those whose ticket or waiter must already have expired on the server.
func (t *requestTable) hasPendingCleanup(nowNs int64) bool {
	for _, r := range t.pending {
		// After a stall, a release may not have timed out yet. It stays, so that a close can end it.
		if r.op == wire.OpRelease && !r.settled {
			continue
		}
		untilNs := r.calledNs + max(int64(r.leaseMs), wire.ClientAuthRetryForMsMin)*nsPerMs
		if r.ticket != nil {
			untilNs = max(untilNs, r.ticket.expiresNs) // It may have been extended by more than its lease.
		}
		if nowNs >= untilNs {
			t.remove(r)
		}
	}
	return len(t.pending) > 0
}

// withdraw removes an abandoned request, which is never a release or cancel request, from the table.
// The request is kept if the server could still reply to it on the current connection.
func (t *requestTable) withdraw(r *request) {
	link := &t.core.link
	if r.sendCount == 0 || r.sentSerial != link.serial || !link.ready() {
		delete(t.pending, r.id)
	}
}
