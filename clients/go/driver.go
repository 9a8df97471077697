package ticketing

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A connection's read buffer starts small, because many connections end with their handshake.
	firstReadBytes = 512
	readBytes      = 32 << 10
	// catchUpMax is the longest that a handshake timeout waits for this process to read its input.
	catchUpMax = 3 * time.Second
	// keptBytes is the maximum size of an output buffer that is kept for reuse.
	keptBytes = 1 << 20
	// longestSleep is the longest the driver sleeps before checking the clock again. The limit is
	// needed because timers may pause while the machine is suspended, but leases keep running.
	longestSleep = time.Second
)

// driver runs the core and is the only part of the client that uses sockets. Callers hold mu while
// calling into the core, and never block on the network while holding it. One goroutine reads,
// another writes, and a third runs the timer.
type driver struct {
	transport transport
	log       *logQueue
	hook      *eventHook // nil if there is no listener.

	// spareCalls holds calls for reuse. It is nil in a fake, because a test may use one in several
	// bubbles of testing/synctest, and a call's channel belongs to the bubble that made it.
	spareCalls *sync.Pool

	mu      sync.Mutex
	core    *core
	conn    *connection
	scout   *connection
	lookUps map[string]context.CancelFunc // The running look-ups, by host name.
	armedNs int64                         // When the timer goroutine next wakes up.
	stalls  stallWatch
	// fakeServer replaces the connection and answers the core's requests. It is set only for fake
	// clients and tickets.
	fakeServer func(c *core, nowNs int64)
	// letOthersRun returns once the goroutines that have input waiting have had their turn.
	letOthersRun func()
	yield        func() // runtime.Gosched, except in tests.

	// outbox holds the results and notifications to be delivered to the program. They are delivered
	// in order, by one goroutine at a time. That goroutine does not hold mu, and never runs the
	// program's code.
	outMu      sync.Mutex
	outbox     []effect
	delivering bool

	rearm  chan struct{}
	closed chan struct{}
	groups sync.WaitGroup
}

// connection represents an open connection or a connection attempt.
type connection struct {
	serial      uint64
	ctx         context.Context
	cancel      context.CancelFunc
	stream      *stream // nil while connecting.
	wake        chan struct{}
	hasReceived bool
	hello       []byte // What a scout has yet to write.
	wroteNs     int64  // When the writer last took the core's output.
	// isUrgent is true if the timer has queued a ping or a renewal for the writer.
	isUrgent atomic.Bool
	// caughtUp is the handshake state whose timeout has already waited for input to be read.
	caughtUp linkState
}

func newDriver(settings *coreSettings, t transport, logger *slog.Logger, onEvent func(Event)) *driver {
	d := &driver{
		transport: t, log: &logQueue{logger: logger}, core: newCore(settings), armedNs: never,
		lookUps: make(map[string]context.CancelFunc),
		rearm:   make(chan struct{}, 1), closed: make(chan struct{}), letOthersRun: letOthersRun, yield: runtime.Gosched,
		stalls: stallWatch{expectedNs: never}, spareCalls: &sync.Pool{New: func() any { return newCall() }},
	}
	if onEvent != nil {
		d.hook = newEventHook(onEvent, d.log)
	}
	d.groups.Go(d.runTimer)
	return d
}

// do calls into the core and executes the resulting effects. It is the only entry point to the
// core.
func (d *driver) do(enter func(c *core, nowNs int64)) {
	d.mu.Lock()
	nowNs := clockNs()
	if d.stalls.isLate(nowNs) { // This comes first, so that the stall prolongs no later timeout.
		d.core.stalled(d.stalls.take(nowNs))
	}
	enter(d.core, nowNs)
	if d.fakeServer != nil {
		d.fakeServer(d.core, nowNs)
	}
	toDeliver := d.runEffects()
	if len(d.core.link.outgoing) > 0 && d.conn != nil {
		signal(d.conn.wake)
	}
	d.arm(nowNs)
	d.mu.Unlock()
	if toDeliver {
		d.deliver()
	}
}

// arm wakes the timer goroutine if the next deadline has become earlier. The caller must hold mu.
func (d *driver) arm(nowNs int64) {
	if next := d.core.deadlines.nextNs(); next < d.armedNs && d.rearm != nil {
		d.armedNs, d.stalls.expectedNs = next, min(d.stalls.expectedNs, nowNs)
		signal(d.rearm)
	}
}

func signal(to chan struct{}) {
	select {
	case to <- struct{}{}:
	default: // A wake-up is already pending.
	}
}

// Performing the actions that the core requests.

// runEffects performs the actions that the core requested, and queues any results and notifications
// for later delivery to the program. It reports whether there is anything to deliver.
func (d *driver) runEffects() bool {
	effects := d.core.effects
	if len(effects) == 0 {
		return false
	}
	d.outMu.Lock()
	defer d.outMu.Unlock()
	for at, e := range effects {
		switch e := e.(type) {
		case connectTo:
			d.connect(e)
		case lookUpName:
			d.lookUp(e.host)
		case disconnect:
			for _, c := range [...]*connection{d.conn, d.scout} {
				if c != nil && c.serial == e.serial {
					d.closeConnection(c)
				}
			}
		case sendHello:
			d.scout.hello = e.frame
			signal(d.scout.wake)
		case coreClosed:
			close(d.closed)
			for _, cancel := range d.lookUps {
				cancel()
			}
			d.outbox = append(d.outbox, e)
		default:
			d.outbox = append(d.outbox, e)
		}
		effects[at] = nil
	}
	d.core.effects = effects[:0]
	return len(d.outbox) > 0
}

func (d *driver) deliver() {
	d.outMu.Lock()
	defer d.outMu.Unlock()
	if d.delivering {
		return // The active goroutine picks up anything added in the meantime.
	}
	d.delivering = true
	for len(d.outbox) > 0 {
		batch := d.outbox
		d.outbox = nil
		d.outMu.Unlock()
		for _, e := range batch {
			d.deliverEffect(e)
		}
		d.outMu.Lock()
		if d.outbox == nil {
			clear(batch)
			d.outbox = batch[:0]
		}
	}
	d.delivering = false
}

func (d *driver) deliverEffect(e effect) {
	switch e := e.(type) {
	case settled:
		e.call.done <- e.outcome
	case ticketEnded:
		for _, listener := range e.listeners {
			listener.ended(e.err)
		}
	case notify:
		d.hook.offer(e.event)
	case coreClosed:
		if d.hook != nil {
			d.hook.end()
		}
	case logLine:
		d.log.write(e.level, e.text)
	}
}

// Deadline handling.

func (d *driver) runTimer() {
	timer := time.NewTimer(longestSleep)
	defer timer.Stop()
	for {
		select {
		case <-d.closed:
			return
		case <-d.rearm:
		case <-timer.C:
		}
		sleep := longestSleep
		d.do(func(c *core, nowNs int64) {
			d.catchUpBeforeTimeout(nowNs)
			c.onTime(nowNs)
			if d.conn != nil && len(c.link.outgoing) > 0 {
				d.conn.isUrgent.Store(true)
			}
			next := c.deadlines.nextNs()
			d.armedNs = min(next, nowNs+int64(longestSleep))
			if next == never {
				d.armedNs = never
			} else {
				sleep = max(0, time.Duration(d.armedNs-nowNs))
			}
			d.stalls.expectedNs = max(d.armedNs, nowNs)
		})
		timer.Reset(sleep)
	}
}

// catchUpBeforeTimeout makes an expired handshake timeout wait until this process has read what has
// already arrived. Timers overtake the goroutines that wait for a processor. If thousands of clients
// in one process reconnect at once, they would otherwise abandon servers that have answered in
// time, and their retries would keep the process too busy for any of them to succeed. The caller
// must hold mu.
func (d *driver) catchUpBeforeTimeout(nowNs int64) {
	c, l := d.conn, &d.core.link
	if c == nil || !l.isHandshakeOverdue(nowNs) || c.caughtUp == l.state {
		return
	}
	state := l.state
	c.caughtUp = state
	l.timeOutAt(nowNs + int64(catchUpMax))
	d.groups.Go(func() { // The timer goroutine must stay free to end leases on time.
		d.letOthersRun()
		d.do(func(_ *core, nowNs int64) {
			if d.conn == c && l.state == state {
				l.timeOutAt(nowNs)
			}
		})
	})
}

// letOthersRun queues behind all runnable goroutines, once for each step that a connection attempt
// may be behind: dialling, noticing the connection and reading. In an idle process, it takes 3 ms.
func letOthersRun() {
	for range 3 {
		time.Sleep(time.Millisecond) // An idle scheduler polls the network.
		runtime.Gosched()
	}
}

// Connection management.

func (d *driver) connect(to connectTo) {
	ctx, cancel := context.WithCancel(context.Background())
	c := &connection{serial: to.serial, ctx: ctx, cancel: cancel, wake: make(chan struct{}, 1)}
	if to.isScout {
		d.scout = c
	} else {
		d.conn = c
	}
	d.groups.Go(func() { d.run(c, to.place) })
}

// lookUp starts a look-up, which only the end of the client cancels. Its goroutine is not in groups,
// because Close must not wait for a resolver that ignores the cancellation. The caller must hold mu.
func (d *driver) lookUp(host string) {
	ctx, cancel := context.WithCancel(context.Background())
	d.lookUps[host] = cancel
	go func() {
		addresses, err := d.transport.lookUp(ctx, host)
		if err == nil && len(addresses) == 0 {
			err = fmt.Errorf("the name %q has no address", host)
		}
		d.do(func(core *core, nowNs int64) {
			delete(d.lookUps, host)
			if err != nil {
				core.notResolved(host, connectionError(err, ""), nowNs)
			} else {
				core.resolved(host, addresses, nowNs)
			}
		})
	}()
}

// closeConnection drops a connection immediately; its goroutines exit on their own. The caller must
// hold mu.
func (d *driver) closeConnection(c *connection) {
	c.cancel()
	if c.stream != nil {
		c.stream.socket.Close()
	}
	switch c {
	case d.conn:
		d.conn = nil
	case d.scout:
		d.scout = nil
	}
}

func (d *driver) run(c *connection, to place) {
	secret, config := d.transport.credentials.current(d.log)
	s, err := openStream(c.ctx, to, config)
	if err != nil {
		d.reportDisconnect(c, err, "")
		return
	}
	wanted := false
	d.do(func(core *core, nowNs int64) {
		c.stream, c.wroteNs = s, nowNs
		if wanted = d.conn == c || d.scout == c; wanted {
			core.link.secret = secret
			d.groups.Go(func() { d.write(c) })
		}
	})
	if !wanted {
		s.socket.Close() // It connected just as the attempt was abandoned.
		return
	}
	d.read(c)
}

func (d *driver) read(c *connection) {
	buffer := make([]byte, firstReadBytes)
	for {
		n, err := c.stream.Read(buffer)
		if n > 0 {
			c.hasReceived = true
			d.do(func(core *core, nowNs int64) { core.receive(c.serial, buffer[:n], nowNs) })
		}
		if n == firstReadBytes && len(buffer) < readBytes {
			buffer = make([]byte, readBytes)
		}
		if err != nil {
			hint := ""
			if c.stream.isTLS() && !c.hasReceived {
				hint = " (if it asks for a certificate, give one in option TLS)"
			}
			d.reportDisconnect(c, err, hint)
			return
		}
	}
}

// write sends queued frames in batches. It leaves the reader goroutine to report any failure, so
// that the server's last message can be read first.
func (d *driver) write(c *connection) {
	var output []byte
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.wake:
		}
		// Let runnable callers queue first, so that their requests share one write. In a program with
		// hundreds of computing goroutines, that takes seconds.
		if !c.isUrgent.Swap(false) {
			d.yield()
		}
		d.mu.Lock()
		output = d.appendOutput(output[:0], c)
		d.mu.Unlock()
		if _, err := c.stream.Write(output); err != nil {
			return
		}
		if cap(output) > keptBytes {
			output = nil
		}
	}
}

// appendOutput appends what is due to be written to a connection. The caller must hold mu.
func (d *driver) appendOutput(output []byte, c *connection) []byte {
	if d.conn != c {
		output, c.hello = append(output, c.hello...), nil
		return output
	}
	nowNs := clockNs()
	// After a pause, the connection's end may be waiting unread. A release that is written then
	// counts as sent, so the not_held for its resend would hide a loss (REQ-RESEND-RELEASED). The
	// next call to do wakes the writer again.
	if nowNs-c.wroteNs >= stallNs && isReadable(c.stream.socket) {
		return output
	}
	c.wroteNs = nowNs
	output = d.core.requests.appendOutput(output, nowNs)
	d.arm(nowNs)
	return output
}

// reportDisconnect reports a closed connection or a failed connection attempt to the core.
func (d *driver) reportDisconnect(c *connection, cause error, hint string) {
	err := connectionError(cause, hint)
	d.do(func(core *core, nowNs int64) {
		d.closeConnection(c)
		core.disconnected(c.serial, err, nowNs)
	})
}
