package ticketing

import "log/slog"

// effect is an action that the core asks the driver to perform. Effects are carried out in order.
type effect any

// outcome is the result of a call.
type outcome struct {
	ticket     *heldTicket
	inspection *Inspection
	err        error
}

// call represents a pending API call. It receives exactly one result, unless the caller abandons
// it.
type call struct {
	done chan outcome
}

func newCall() *call { return &call{done: make(chan outcome, 1)} }

// settled asks the driver to deliver a call's outcome.
type settled struct {
	call    *call
	outcome outcome
}

// connectTo asks the driver to open a connection, and to report to the core's receive and
// disconnected methods with the connection's serial number. Up to two connections are open at once:
// the client's own, and a scout's.
type connectTo struct {
	serial uint64
	place
	isScout bool
}

// lookUpName asks the driver to look up a host name, and to call resolved or notResolved once,
// however late.
type lookUpName struct {
	host string
}

// sendHello asks the driver to write to the scout's connection. All other bytes come from
// appendOutput.
type sendHello struct {
	frame []byte
}

// disconnect asks the driver to abort the connection or connection attempt with the given serial
// number, discarding any unsent data.
type disconnect struct {
	serial uint64
}

// ticketEnded asks the driver to notify a ticket's listeners that the ticket is no longer held.
type ticketEnded struct {
	listeners []*endListener
	err       error
}

// endListener is notified when a ticket is no longer held. It receives an error if the ticket was
// lost or the client was closed, and nil if the ticket was released or handed over.
type endListener struct {
	ended func(err error)
	// ticket keeps the Ticket from being garbage-collected, which would stop lease renewal. This is
	// needed because a program may discard the Ticket and keep only its channel or context.
	ticket *Ticket
	at     int // The index in the ticket's listeners.
}

// notify asks the driver to call the program's event hook.
type notify struct {
	event Event
}

// logLine asks the driver to log a message.
type logLine struct {
	level slog.Level
	text  string
}

// coreClosed tells the driver that the client has shut down, so it can clean up its timers,
// goroutines and sockets.
type coreClosed struct{}
