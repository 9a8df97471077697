// Package codec encodes and decodes all client and server frames. It is used only by tests and the
// conformance adapter, not by the client itself.
package codec

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

func malformed(layer, format string, args ...any) error {
	return &wire.Malformed{Layer: layer, Why: fmt.Sprintf(format, args...)}
}

// Fields maps a frame's field names to their values: uint64 for integers, []byte for bytes and
// text, and [][]byte for keys.
type Fields map[string]any

// field describes a fixed-size frame field: either a 1-, 2-, 4- or 8-byte integer, or raw bytes.
type field struct {
	name string
	size int
	raw  bool
}

// layout describes a frame's fixed-size fields and its variable-length tail.
type layout struct {
	name  string
	op    byte
	fixed []field
	tail  string
}

var (
	version     = field{name: "version", size: 1}
	clientID    = field{name: "client_id", size: 8}
	connection  = field{name: "connection", size: 4}
	clientNonce = field{name: "client_nonce", size: wire.ClientNonceBytes, raw: true}
	clientMac   = field{name: "mac", size: wire.ClientMacBytes, raw: true}
	requestID   = field{name: "request_id", size: 8}
	waitMs      = field{name: "wait_ms", size: 4}
	leaseMs     = field{name: "lease_ms", size: 4}
	token       = field{name: "token", size: 8}
	acquireID   = field{name: "acquire_id", size: 8}
	echo        = field{name: "echo", size: 8}
	role        = field{name: "role", size: 1}
	keepaliveS  = field{name: "keepalive_s", size: 2}
	fingerprint = field{name: "fingerprint", size: wire.FingerprintBytes, raw: true}
	proof       = field{name: "proof", size: wire.ProofBytes, raw: true}
	waitedMs    = field{name: "waited_ms", size: 4}
	reason      = field{name: "reason", size: 1}
	code        = field{name: "code", size: 1}
	limit       = field{name: "limit", size: 2}
	holders     = field{name: "holders", size: 4}
	waiters     = field{name: "waiters", size: 4}
	pausedMs    = field{name: "paused_ms", size: 4}
)

var clientFrames = []layout{
	{"hello", wire.OpHello, []field{version, clientID, connection, clientNonce, clientMac}, "label"},
	{"acquire", wire.OpAcquire, []field{requestID, waitMs, leaseMs}, "key"},
	{"acquire_set", wire.OpAcquireSet, []field{requestID, waitMs, leaseMs}, "keys"},
	{"acquire_limited", wire.OpAcquireLimited, []field{requestID, waitMs, leaseMs, limit}, "key"},
	{"inspect", wire.OpInspect, []field{requestID}, "key"},
	{"release", wire.OpRelease, []field{requestID, token}, "key"},
	{"extend", wire.OpExtend, []field{requestID, token, leaseMs}, "key"},
	{"cancel", wire.OpCancel, []field{requestID, acquireID}, "key"},
	{"ping", wire.OpPing, []field{echo}, ""},
}

var serverFrames = []layout{
	{"welcome", wire.ReplyWelcome, []field{role, keepaliveS, fingerprint, proof}, "leader"},
	{"granted", wire.ReplyGranted, []field{requestID, token, waitedMs}, ""},
	{"timed_out", wire.ReplyTimedOut, []field{requestID}, ""},
	{"overloaded", wire.ReplyOverloaded, []field{requestID}, ""},
	{"released", wire.ReplyReleased, []field{requestID}, ""},
	{"not_held", wire.ReplyNotHeld, []field{requestID}, ""},
	{"extended", wire.ReplyExtended, []field{requestID, leaseMs}, ""},
	{"cancelled", wire.ReplyCancelled, []field{requestID}, ""},
	{"dropped", wire.ReplyDropped, []field{token, reason}, ""},
	{"holders", wire.ReplyHolders, []field{requestID, holders, waiters, pausedMs}, "oldest"},
	{"leader", wire.ReplyLeader, nil, "leader"},
	{"error", wire.ReplyError, []field{requestID, code}, "text"},
	{"ping", wire.ReplyPing, []field{echo}, ""},
}

// side lists the frame layouts for one sender: the client or the server.
type side struct {
	name   string
	frames []layout
}

func sideOf(direction string) (side, error) {
	switch direction {
	case "client":
		return side{direction, clientFrames}, nil
	case "server":
		return side{direction, serverFrames}, nil
	}
	return side{}, malformed("frame", "direction %q is neither client nor server", direction)
}

// Encode returns a complete frame, including the header. The direction argument identifies the
// sender (client or server). Encode fails with [wire.Malformed] if a value is missing or out of
// range.
func Encode(direction, name string, values Fields) ([]byte, error) {
	from, err := sideOf(direction)
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(from.frames, func(l layout) bool { return l.name == name })
	if at < 0 {
		return nil, malformed("frame", "a %s sends no frame %q", direction, name)
	}
	frame, err := appendBody([]byte{from.frames[at].op, 0, 0}, &from.frames[at], values)
	if err != nil {
		return nil, err
	}
	if err := from.checkLength("body", frame[0], len(frame)-wire.HeaderBytes); err != nil {
		return nil, err
	}
	binary.BigEndian.PutUint16(frame[1:], uint16(len(frame)-wire.HeaderBytes))
	if _, _, err := Decode(direction, frame); err != nil {
		return nil, err
	}
	return frame, nil
}

func appendBody(frame []byte, l *layout, values Fields) ([]byte, error) {
	wanted := len(l.fixed)
	for _, f := range l.fixed {
		var err error
		if frame, err = appendField(frame, f, values[f.name]); err != nil {
			return nil, err
		}
	}
	if l.tail != "" {
		wanted++
		switch tail := values[l.tail].(type) {
		case []byte:
			frame = append(frame, tail...)
		case [][]byte:
			var err error
			if frame, err = appendKeys(frame, tail); err != nil {
				return nil, err
			}
		default:
			return nil, malformed("body", "%s: %s is %T", l.name, l.tail, tail)
		}
	}
	if len(values) != wanted {
		return nil, malformed("body", "%s takes %d fields, not %d", l.name, wanted, len(values))
	}
	return frame, nil
}

func appendField(frame []byte, f field, value any) ([]byte, error) {
	switch value := value.(type) {
	case []byte:
		if f.raw && len(value) == f.size {
			return append(frame, value...), nil
		}
	case uint64:
		if !f.raw && (f.size == 8 || value>>(8*f.size) == 0) {
			return append(frame, binary.BigEndian.AppendUint64(nil, value)[8-f.size:]...), nil
		}
	}
	return nil, malformed("body", "%s is %v, which does not fit %d bytes", f.name, value, f.size)
}

// Decode returns a complete frame's name and fields. The direction argument identifies the sender.
// Decode fails with [wire.Malformed] if the frame is invalid. It does not retain the input slice.
func Decode(direction string, frame []byte) (string, Fields, error) {
	from, err := sideOf(direction)
	if err != nil {
		return "", nil, err
	}
	if len(frame) == 0 {
		return "", nil, malformed("stream", "no bytes")
	}
	at := slices.IndexFunc(from.frames, func(l layout) bool { return l.op == frame[0] })
	if at < 0 {
		return "", nil, malformed("frame", "a %s sends no op 0x%02x", direction, frame[0])
	}
	if len(frame) < wire.HeaderBytes {
		return "", nil, malformed("stream", "the header is cut off")
	}
	length := int(binary.BigEndian.Uint16(frame[1:]))
	if err := from.checkLength("frame", frame[0], length); err != nil {
		return "", nil, err
	}
	body := bytes.Clone(frame[wire.HeaderBytes:])
	if len(body) != length {
		return "", nil, malformed("stream", "the body has %d bytes, not %d", len(body), length)
	}
	l := &from.frames[at]
	values := make(Fields, len(l.fixed)+1)
	for _, f := range l.fixed {
		values[f.name] = readField(f, body[:f.size])
		body = body[f.size:]
	}
	if err := checkValues(from.name, l.name, values); err != nil {
		return "", nil, err
	}
	return l.name, values, readTail(l, body, values)
}

func readField(f field, data []byte) any {
	if f.raw {
		return data
	}
	value := uint64(0)
	for _, b := range data {
		value = value<<8 | uint64(b)
	}
	return value
}

func readTail(l *layout, tail []byte, values Fields) error {
	switch l.tail {
	case "":
		return nil
	case "keys":
		keys, err := parseKeys(tail)
		values["keys"] = keys
		return err
	case "label":
		if !wire.IsLabelText(byte(values["version"].(uint64)), tail) {
			return malformed("body", "label has bytes that version %d does not allow", values["version"])
		}
	case "oldest":
		if _, err := wire.ParseHolders(tail); err != nil {
			return err
		}
	}
	values[l.tail] = tail
	return nil
}

func (s side) checkLength(layer string, op byte, length int) error {
	low, high, _ := wire.BodyBounds(s.name == "client", op)
	if length < low || length > high {
		return malformed(layer, "a body of %d bytes, where %c takes %d to %d", length, op, low, high)
	}
	return nil
}

func checkValues(direction, name string, values Fields) error {
	if direction == "client" {
		if lease, has := values["lease_ms"]; has && (lease.(uint64) < wire.LeaseMsMin || lease.(uint64) > wire.LeaseMsMax) {
			return malformed("body", "lease_ms %d is not %d to %d", lease, wire.LeaseMsMin, wire.LeaseMsMax)
		}
		if given, has := values["limit"]; has && given.(uint64) < wire.HolderLimitMin {
			return malformed("body", "limit %d is less than %d", given, wire.HolderLimitMin)
		}
		return nil
	}
	switch name {
	case "welcome":
		return wire.CheckWelcome(byte(values["role"].(uint64)), uint16(values["keepalive_s"].(uint64)))
	case "dropped":
		return wire.CheckDropReason(byte(values["reason"].(uint64)))
	case "error":
		return wire.CheckErrorCode(byte(values["code"].(uint64)))
	}
	return nil
}

// appendKeys appends a key set, encoded as a count followed by the length-prefixed keys.
func appendKeys(frame []byte, keys [][]byte) ([]byte, error) {
	if len(keys) > 255 {
		return nil, malformed("body", "%d keys are too many", len(keys))
	}
	frame = append(frame, byte(len(keys)))
	for _, key := range keys {
		if len(key) > 255 {
			return nil, malformed("body", "a key of %d bytes is too long", len(key))
		}
		frame = append(append(frame, byte(len(key))), key...)
	}
	return frame, nil
}

func parseKeys(tail []byte) ([][]byte, error) {
	count, rest := int(tail[0]), tail[1:]
	if count < wire.SetKeysMin || count > wire.SetKeysMax {
		return nil, malformed("body", "keys: %d keys are not %d to %d", count, wire.SetKeysMin, wire.SetKeysMax)
	}
	keys := make([][]byte, 0, count)
	for range count {
		if len(rest) == 0 {
			return nil, malformed("body", "keys end early")
		}
		length := int(rest[0])
		if length < wire.KeyBytesMin || length > wire.KeyBytesMax || length > len(rest)-1 {
			return nil, malformed("body", "keys: a key of %d bytes", length)
		}
		key := rest[1 : 1+length]
		if len(keys) > 0 && bytes.Compare(key, keys[len(keys)-1]) <= 0 {
			return nil, malformed("body", "keys are not strictly rising")
		}
		keys, rest = append(keys, key), rest[1+length:]
	}
	if len(rest) != 0 {
		return nil, malformed("body", "keys do not fill the body")
	}
	return keys, nil
}
