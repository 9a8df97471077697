package ticketing

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// The scripted server's side of the frames: it reads requests and writes replies.

// frameFields maps a frame's field names to their values: uint64 for integers, []byte for bytes and
// text, and [][]byte for keys.
type frameFields map[string]any

// layout lists a frame's fields in wire order.
type layout struct {
	name   string
	op     byte
	fields []string
}

var requestLayouts = []layout{
	{"hello", wire.OpHello, []string{"version", "client_id", "connection", "client_nonce", "mac", "label"}},
	{"acquire", wire.OpAcquire, []string{"request_id", "wait_ms", "lease_ms", "key"}},
	{"acquire_set", wire.OpAcquireSet, []string{"request_id", "wait_ms", "lease_ms", "keys"}},
	{"acquire_limited", wire.OpAcquireLimited, []string{"request_id", "wait_ms", "lease_ms", "limit", "key"}},
	{"inspect", wire.OpInspect, []string{"request_id", "key"}},
	{"release", wire.OpRelease, []string{"request_id", "token", "key"}},
	{"extend", wire.OpExtend, []string{"request_id", "token", "lease_ms", "key"}},
	{"cancel", wire.OpCancel, []string{"request_id", "acquire_id", "key"}},
	{"ping", wire.OpPing, []string{"echo"}},
}

var replyLayouts = []layout{
	{"welcome", wire.ReplyWelcome, []string{"role", "keepalive_s", "fingerprint", "proof", "leader"}},
	{"granted", wire.ReplyGranted, []string{"request_id", "token", "waited_ms"}},
	{"timed_out", wire.ReplyTimedOut, []string{"request_id"}},
	{"overloaded", wire.ReplyOverloaded, []string{"request_id"}},
	{"released", wire.ReplyReleased, []string{"request_id"}},
	{"not_held", wire.ReplyNotHeld, []string{"request_id"}},
	{"extended", wire.ReplyExtended, []string{"request_id", "lease_ms"}},
	{"cancelled", wire.ReplyCancelled, []string{"request_id"}},
	{"dropped", wire.ReplyDropped, []string{"token", "reason"}},
	{"holders", wire.ReplyHolders, []string{"request_id", "holders", "waiters", "paused_ms", "oldest"}},
	{"leader", wire.ReplyLeader, []string{"leader"}},
	{"error", wire.ReplyError, []string{"request_id", "code", "text"}},
	{"ping", wire.ReplyPing, []string{"echo"}},
}

// integerBytes has the size of every field that is an integer.
var integerBytes = map[string]int{
	"version": 1, "role": 1, "reason": 1, "code": 1,
	"limit": 2, "keepalive_s": 2,
	"connection": 4, "wait_ms": 4, "lease_ms": 4, "waited_ms": 4, "holders": 4, "waiters": 4, "paused_ms": 4,
	"client_id": 8, "request_id": 8, "acquire_id": 8, "token": 8, "echo": 8,
}

// encodeReply returns a whole frame. The values must be exactly the frame's fields.
func encodeReply(t *testing.T, name string, values frameFields) []byte {
	t.Helper()
	at := slices.IndexFunc(replyLayouts, func(l layout) bool { return l.name == name })
	if at < 0 || len(values) != len(replyLayouts[at].fields) {
		t.Fatalf("a server sends no %s with %v", name, values)
	}
	var body []byte
	for _, field := range replyLayouts[at].fields {
		if size, isInteger := integerBytes[field]; isInteger {
			body = append(body, binary.BigEndian.AppendUint64(nil, values[field].(uint64))[8-size:]...)
		} else {
			body = append(body, values[field].([]byte)...)
		}
	}
	return append(binary.BigEndian.AppendUint16([]byte{replyLayouts[at].op}, uint16(len(body))), body...)
}

// decodeRequest reads one whole frame. It fails the test if a server would refuse the frame.
func decodeRequest(t *testing.T, data []byte) frame {
	t.Helper()
	at := slices.IndexFunc(requestLayouts, func(l layout) bool { return l.op == data[0] })
	body := bytes.Clone(data[wire.HeaderBytes:])
	low, high := wire.RequestBodyBounds(data[0])
	if at < 0 || len(body) != int(binary.BigEndian.Uint16(data[1:])) || len(body) < low || len(body) > high {
		t.Fatalf("the request %x has a wrong op or length", data)
	}
	values := frameFields{}
	for _, field := range requestLayouts[at].fields {
		size, isInteger := integerBytes[field]
		switch {
		case isInteger:
			values[field] = binary.BigEndian.Uint64(append(make([]byte, 8-size), body[:size]...))
		case field == "client_nonce":
			size, values[field] = wire.ClientNonceBytes, body[:wire.ClientNonceBytes]
		case field == "mac":
			size, values[field] = wire.ClientMacBytes, body[:wire.ClientMacBytes]
		case field == "keys":
			values[field] = decodeKeys(t, body)
		default:
			values[field] = body
		}
		if !isLegal(field, values) {
			t.Fatalf("the request %x has %s=%v", data, field, values[field])
		}
		body = body[size:]
	}
	return frame{requestLayouts[at].name, values}
}

func isLegal(field string, values frameFields) bool {
	number, _ := values[field].(uint64)
	switch field {
	case "lease_ms":
		return number >= wire.LeaseMsMin && number <= wire.LeaseMsMax
	case "limit":
		return number >= wire.HolderLimitMin
	case "label":
		return wire.IsLabelText(values[field].([]byte))
	}
	return true
}

func decodeKeys(t *testing.T, tail []byte) [][]byte {
	t.Helper()
	var keys [][]byte
	for rest := tail[1:]; len(rest) > 0; {
		length := int(rest[0])
		if length < wire.KeyBytesMin || length > wire.KeyBytesMax || length >= len(rest) {
			t.Fatalf("the set %q has a key of %d bytes", tail, length)
		}
		key := rest[1 : 1+length]
		if len(keys) > 0 && bytes.Compare(keys[len(keys)-1], key) >= 0 {
			t.Fatalf("the keys of the set %q are not strictly rising", tail)
		}
		keys, rest = append(keys, key), rest[1+length:]
	}
	if len(keys) != int(tail[0]) || len(keys) < wire.SetKeysMin || len(keys) > wire.SetKeysMax {
		t.Fatalf("the set %q has %d keys", tail, len(keys))
	}
	return keys
}
