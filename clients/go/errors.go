package ticketing

import (
	"errors"
	"fmt"
)

// Kind classifies an [Error]. All Ticketing clients use the same values.
type Kind string

// Error kinds.
const (
	KindTimeout         Kind = "timeout"
	KindHeld            Kind = "held"
	KindAuth            Kind = "auth"
	KindInvalidArgument Kind = "invalid_argument"
	KindOverloaded      Kind = "overloaded"
	KindNotHeld         Kind = "not_held"
	KindLost            Kind = "lost"
	KindClosed          Kind = "closed"
	KindProtocol        Kind = "protocol"
	KindConnection      Kind = "connection"
)

// Sentinel errors for use with errors.Is. Every error that the client creates is an [*Error] that
// matches one of these. Context errors are returned unchanged.
var (
	// ErrTimeout means that the call timed out while waiting for the key. No lock was acquired.
	// [Error.EndedByServer] tells a held key from an outage.
	ErrTimeout = errors.New("ticketing: the wait ended")
	// ErrHeld means that a try-acquire found a holder, a waiter or a pause of grants in its way. The
	// returned error also matches ErrTimeout.
	ErrHeld = errors.New("ticketing: the key is not available")
	// ErrAuth means that the client and server have different secrets, or that the secret does not
	// permit the operation.
	ErrAuth = errors.New("ticketing: authentication failed")
	// ErrInvalidArgument means that the client rejected an argument, that the lease exceeds the
	// server's limit, or that the call needs a cluster's upgrade to be complete.
	ErrInvalidArgument = errors.New("ticketing: invalid argument")
	// ErrOverloaded means that the server has reached a limit and did not queue the request. Try
	// again later.
	ErrOverloaded = errors.New("ticketing: the server is overloaded")
	// ErrNotHeld means that the ticket was already released or handed over, or that the ticket
	// being adopted does not exist.
	ErrNotHeld = errors.New("ticketing: the ticket is not held")
	// ErrLost means that a ticket was lost before its holder released it. Someone else may now hold
	// the key.
	ErrLost = errors.New("ticketing: the ticket is lost")
	// ErrClosed means that the client was closed before or during the call.
	ErrClosed = errors.New("ticketing: the client is closed")
	// ErrProtocol means that the server reported a protocol violation. This indicates a bug in the
	// client or the server.
	ErrProtocol = errors.New("ticketing: protocol error")
	// ErrConnection means that no server could be reached or none replied in time. The message
	// lists each endpoint and why it failed.
	ErrConnection = errors.New("ticketing: connection failed")
)

var sentinels = map[Kind]error{
	KindTimeout:         ErrTimeout,
	KindHeld:            ErrHeld,
	KindAuth:            ErrAuth,
	KindInvalidArgument: ErrInvalidArgument,
	KindOverloaded:      ErrOverloaded,
	KindNotHeld:         ErrNotHeld,
	KindLost:            ErrLost,
	KindClosed:          ErrClosed,
	KindProtocol:        ErrProtocol,
	KindConnection:      ErrConnection,
}

// LostReason describes why the client considers a ticket lost.
type LostReason string

// Possible reasons for losing a ticket.
const (
	// LostLeaseOver means that the server reported the lease as expired.
	LostLeaseOver LostReason = "lease_over"
	// LostOperator means that an operator released the ticket.
	LostOperator LostReason = "operator"
	// LostOtherClient means that another client used the ticket's token to release it.
	LostOtherClient LostReason = "other_client"
	// LostNotHeld means that the server no longer recognises the ticket.
	LostNotHeld LostReason = "not_held"
	// LostExpired means that the lease expired according to the client's own clock, before the
	// server reported the ticket as lost.
	LostExpired LostReason = "expired"
	// LostTakenOver means that this client was replaced by a newer client with the same id.
	LostTakenOver LostReason = "taken_over"
	// LostClosed means that the program closed the client while the ticket was still held.
	LostClosed LostReason = "closed"
)

// Error is the type of all errors that the client returns, except context errors. To identify an
// error, use errors.Is with a sentinel, or use errors.AsType and check Kind. Do not rely on the
// message. An Error is immutable.
type Error struct {
	// Kind is the error category.
	Kind Kind
	// Reason describes why the ticket was lost. It is set only if Kind is KindLost.
	Reason LostReason

	text          string
	late          bool
	endedByServer bool
	cause         error
}

// Error returns a human-readable message.
func (e *Error) Error() string { return "ticketing: " + e.text }

// Is reports whether target is the sentinel for this error's kind.
func (e *Error) Is(target error) bool {
	return target == sentinels[e.Kind] || (e.Kind == KindHeld && target == ErrTimeout)
}

// Unwrap returns the underlying error, if any. This is usually a socket, TLS or resolver error. If
// [Client.WithTicket] cancelled its callback because the ticket was lost, Unwrap returns the
// callback's error.
func (e *Error) Unwrap() error { return e.cause }

// Timeout reports whether the call timed out while waiting for a key or a reply. It also returns
// true if a try-acquire failed because the key was already held.
func (e *Error) Timeout() bool { return e.late || e.Kind == KindTimeout || e.Kind == KindHeld }

// EndedByServer reports whether a server ended the wait or refused the try, because the key was held
// or grants were paused. It returns false if no server answered in time, and for all kinds other
// than KindTimeout and KindHeld.
func (e *Error) EndedByServer() bool { return e.endedByServer || e.Kind == KindHeld }

func newError(kind Kind, format string, args ...any) *Error {
	return &Error{Kind: kind, text: fmt.Sprintf(format, args...)}
}

// from returns a copy of the error with the given cause, which may be nil.
func (e *Error) from(cause error) *Error {
	caused := *e
	caused.cause = cause
	return &caused
}

func invalid(format string, args ...any) *Error {
	return newError(KindInvalidArgument, format, args...)
}

// replyTimeout returns the `connection` error for a call that timed out waiting for a reply.
func replyTimeout(format string, args ...any) *Error {
	e := newError(KindConnection, format, args...)
	e.late = true
	return e
}

// serverTimeout returns the `timeout` error for a wait that a server ended.
func serverTimeout(text string) *Error {
	return &Error{Kind: KindTimeout, text: text, endedByServer: true}
}
