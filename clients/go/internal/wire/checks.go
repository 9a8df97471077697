package wire

import (
	"bytes"
	"fmt"
	"unicode"
	"unicode/utf8"
)

// Malformed is the error returned when bytes or values violate the protocol.
type Malformed struct {
	// Layer is the protocol layer at which the violation occurred: "stream", "frame", "body" or
	// "state".
	Layer string
	// Why describes the violation.
	Why string
}

// Error returns a description of the violation.
func (m *Malformed) Error() string { return m.Why }

func malformed(layer, format string, args ...any) *Malformed {
	return &Malformed{Layer: layer, Why: fmt.Sprintf(format, args...)}
}

// IsLabelText reports whether text is UTF-8 without control characters.
func IsLabelText(text []byte) bool {
	return utf8.Valid(text) && !bytes.ContainsFunc(text, unicode.IsControl)
}

// CheckWelcome rejects an unknown role or an out-of-range keepalive_s.
func CheckWelcome(role byte, keepaliveS uint16) error {
	if role > RoleUnknown {
		return malformed("body", "role %d is unknown", role)
	}
	if keepaliveS < KeepaliveSMin || keepaliveS > KeepaliveSMax {
		return malformed("body", "keepalive_s %d is not %d to %d", keepaliveS, KeepaliveSMin, KeepaliveSMax)
	}
	return nil
}

// CheckDropReason validates the server's reason for dropping a ticket. It rejects any reason that
// the protocol does not define.
func CheckDropReason(reason byte) error {
	if reason < DropLeaseOver || reason > DropOtherClient {
		return malformed("body", "reason %d is unknown", reason)
	}
	return nil
}

// CheckErrorCode rejects any error code that the protocol does not define.
func CheckErrorCode(code byte) error {
	if _, known := Errors[code]; !known {
		return malformed("body", "code %d is unknown", code)
	}
	return nil
}

// RequestBodyBounds returns the minimum and maximum body length of a request, or zeros if the op is
// unknown.
func RequestBodyBounds(op byte) (low, high int) {
	return clientBodyBounds[op].low, clientBodyBounds[op].high
}
