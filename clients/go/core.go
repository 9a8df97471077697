package ticketing

import (
	"log/slog"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// The core does no I/O. Its inputs are the received bytes and the current time. Its outputs are the
// bytes to send, the next deadline, and a list of actions (effects) for the driver to perform. A
// test checks that the core's source files use no clocks, sockets or goroutines.

// coreSettings is the core's configuration. All values have already been validated.
type coreSettings struct {
	endpoints      []endpoint
	clientID       uint64
	seed           []byte
	labels         labels
	secret         string
	secretSource   string // Where the secret comes from, as an error says it.
	fingerprint    []byte // nil accepts any fingerprint.
	keyPrefix      string
	defaults       acquireOptions
	connectForNs   int64
	replyTimeoutNs int64
	releaseOnClose bool
	observed       bool // Whether to emit events; false if there is no listener.
}

// core is the client's state machine. Only one goroutine may use it at a time. After each call,
// that goroutine must execute the resulting effects in order, write the bytes from appendOutput,
// and arrange for onTime to be called at the next deadline.
type core struct {
	settings  *coreSettings
	effects   []effect
	deadlines deadlines
	requests  requestTable
	tickets   ticketDesk
	link      link
	// The link and its scout share the numbers of connections and hellos.
	serials uint64
	hellos  uint32
	// stalledNs is the total time in which the client could not run.
	stalledNs int64

	closeAlarm    alarm
	closeTimer    closeTimer
	opening       *call
	openingUntil  int64
	closing       []*call
	isClosing     bool
	closedBecause string
	// roundFailure is the error from the latest failed round of connection attempts. It is cleared
	// when the client connects. Only the first failure in each outage is logged as a warning.
	roundFailure *Error
}

func newCore(settings *coreSettings) *core {
	c := &core{settings: settings}
	c.requests = requestTable{core: c, unanswered: make(map[uint64]*request), longWaits: longWaits{}}
	c.tickets = ticketDesk{core: c, held: make(map[uint64]*heldTicket)}
	c.link = link{
		core: c, rounds: rounds{endpoints: settings.endpoints}, backoff: backoff{seed: settings.seed},
		service: newService(c), secret: settings.secret,
	}
	return c
}

func (c *core) takeSerial() uint64 {
	c.serials++
	return c.serials
}

func (c *core) emit(e effect) { c.effects = append(c.effects, e) }

func (c *core) settleCall(to *call, err error) {
	if to != nil {
		c.emit(settled{to, outcome{err: err}})
	}
}

func (c *core) warn(format string, args ...any) {
	c.emit(logLine{slog.LevelWarn, newError("", format, args...).text})
}

// receive processes bytes received on a connection.
func (c *core) receive(serial uint64, data []byte, nowNs int64) {
	for found := c.link.receive(serial, data, nowNs); found != nil; found = c.link.next(nowNs) {
		c.heed(found, nowNs)
	}
	c.finishCloseIfAnswered(nowNs)
}

// resolved handles the addresses that the driver found for a host name.
func (c *core) resolved(serial uint64, addresses []string, nowNs int64) {
	c.heed(c.link.resolved(serial, addresses, nowNs), nowNs)
}

// disconnected handles a closed connection or a failed connection attempt.
func (c *core) disconnected(serial uint64, err *Error, nowNs int64) {
	c.heed(c.link.disconnected(serial, err, nowNs), nowNs)
}

// onTime handles all deadlines that have passed, earliest first.
func (c *core) onTime(nowNs int64) {
	for {
		switch due := c.deadlines.popDue(nowNs).(type) {
		case nil:
			return
		case *request:
			c.requestDue(due, nowNs)
		case *heldTicket:
			c.tickets.due(due, nowNs)
		case *link:
			c.heed(due.due(nowNs), nowNs)
		case *scout:
			due.tryNext(nowNs)
		case *core:
			c.tickClose(nowNs)
		}
	}
}

// Handlers for replies and connection events.

// heed dispatches a server reply or connection event to its handler.
func (c *core) heed(found news, nowNs int64) {
	switch found := found.(type) {
	case *wire.Reply:
		leave, err := c.readReply(found, nowNs)
		if err != nil {
			c.heed(c.link.broke(err, nowNs), nowNs)
		} else if leave {
			c.heed(c.link.notServing(said(found.Code, string(found.Tail)), nowNs), nowNs)
		}
	case linkReady:
		c.connected(nowNs)
	case linkDown:
		c.connectionLost(found.reason, nowNs)
		c.link.again(nowNs)
	case linkRefused:
		c.connectionRefused(found.code, found.text, nowNs)
	case roundOver:
		c.roundFailed(found.err, nowNs)
	}
}

// connected resends all unanswered requests, then checks that the client's tickets are still held.
func (c *core) connected(nowNs int64) {
	address := c.link.endpoint.String()
	c.roundFailure = nil
	c.emit(logLine{slog.LevelDebug, "connected to " + address})
	if c.settings.observed {
		c.emit(notify{Connected{address}})
	}
	c.settleCall(c.opening, nil)
	c.opening = nil
	c.requests.queueAgain(nowNs)
	for _, r := range c.requests.inOrder() {
		c.refuseIfTooNew(r, nowNs)
	}
	c.tickets.afterReconnect(nowNs)
}

// connectionLost discards abandoned requests and times out any acquire requests whose deadline has
// passed.
func (c *core) connectionLost(reason string, nowNs int64) {
	address := c.link.endpoint.String()
	c.emit(logLine{slog.LevelInfo, "disconnected from " + address + ": " + reason})
	if c.settings.observed {
		c.emit(notify{Disconnected{address, reason}})
	}
	c.requests.forgetGivenUp()
	c.finishCloseIfAnswered(nowNs)
	waiting := c.requests.inOrder()
	for _, t := range c.tickets.inOrder() {
		if t.acquire != nil {
			waiting = append(waiting, t.acquire)
		}
	}
	for _, r := range waiting {
		if acquires.has(r.op) && !r.settled {
			c.endWaitIfOver(r, nowNs)
		}
	}
}

// roundFailed is called when the client has tried every endpoint without success. After an
// authentication error, the client keeps retrying only if it has release or cancel requests to
// deliver. Otherwise, it stays disconnected until the program makes another call.
func (c *core) roundFailed(err *Error, nowNs int64) {
	if err.Kind != KindAuth {
		c.link.again(nowNs)
	}
	if c.opening != nil {
		c.openingFailed(err, nowNs)
		return
	}
	if c.isClosing {
		c.closeTimer.failedRounds++
		if err.Kind == KindAuth {
			c.finishClose(nowNs)
		}
		return
	}
	level := slog.LevelWarn
	if c.roundFailure != nil {
		level = slog.LevelDebug
	}
	c.roundFailure = err
	c.emit(logLine{level, err.text})
	if err.Kind == KindAuth {
		c.refused(err, nowNs)
		untilNs := never
		if c.requests.undoing(nowNs) {
			untilNs = nowNs + wire.ClientAuthRetryMs*nsPerMs
		}
		c.link.rest(untilNs)
	}
}

// connectionRefused handles the error that a server sends before it closes the connection.
func (c *core) connectionRefused(code byte, text string, nowNs int64) {
	if code == wire.ErrorTakenOver {
		c.warn("%s", text)
		c.end("a newer client took over: "+text, LostTakenOver, nowNs)
		return
	}
	switch code {
	case wire.ErrorBadFrame:
		c.settleUnanswered(newError(KindProtocol, "%s", text), nowNs)
	case wire.ErrorAuthFailed:
		c.refused(newError(KindAuth, "%s", text), nowNs)
	}
	c.heed(c.link.reconnect(text, nowNs), nowNs)
}
