package ticketing

import "time"

// Event is the value passed to the [OnEvent] hook: [Granted], [TimedOut], [Released], [Extended],
// [Lost], [Connected] or [Disconnected]. All Ticketing clients use the same EventKind names.
//
// In JSON and in log/slog, an event also has its Kind, and its token is a string.
type Event interface {
	EventKind() string
}

// Granted reports that an acquire call succeeded. Waited is the time since the call started.
type Granted struct {
	Keys   []string
	Token  uint64 `json:",string"`
	Waited time.Duration
}

// TimedOut reports that an acquire call timed out. Waited is the time since the call started.
type TimedOut struct {
	Keys   []string
	Waited time.Duration
}

// Released reports that a ticket was released. Held is how long it was held.
type Released struct {
	Keys  []string
	Token uint64 `json:",string"`
	Held  time.Duration
}

// Extended reports that a ticket's lease was extended. Remaining is the time left on the lease.
type Extended struct {
	Keys      []string
	Token     uint64 `json:",string"`
	Remaining time.Duration
}

// Lost reports that a ticket was lost before its holder released it.
type Lost struct {
	Keys   []string
	Token  uint64 `json:",string"`
	Reason LostReason
}

// Connected reports that the client has connected to an authenticated server that is ready for
// requests.
type Connected struct {
	Address string
}

// Disconnected reports that the connection ended. Unless the client has been closed, it reconnects
// automatically.
type Disconnected struct {
	Address string
	Reason  string
}

// EventKind returns "granted".
func (Granted) EventKind() string { return "granted" }

// EventKind returns "timed_out".
func (TimedOut) EventKind() string { return "timed_out" }

// EventKind returns "released".
func (Released) EventKind() string { return "released" }

// EventKind returns "extended".
func (Extended) EventKind() string { return "extended" }

// EventKind returns "lost".
func (Lost) EventKind() string { return "lost" }

// EventKind returns "connected".
func (Connected) EventKind() string { return "connected" }

// EventKind returns "disconnected".
func (Disconnected) EventKind() string { return "disconnected" }
