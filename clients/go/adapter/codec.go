package main

import (
	"context"
	"encoding/binary"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// Harness commands that run the client's own code to encode requests, decode replies and compute
// hashes.

func encode(_ *adapter, _ context.Context, f fields) answer {
	if f.word("dir", "") != "client" {
		return answer{status: "unsupported"}
	}
	id, token := f.number("request_id", 0), f.number("token", 0)
	waitMs, leaseMs := uint32(f.number("wait_ms", 0)), uint32(f.number("lease_ms", 0))
	key, _ := f["key"].([]byte)
	var frame []byte
	switch name := f.word("frame", ""); name {
	case "hello":
		// The client computes the MAC itself, but these vectors have an arbitrary one.
		var computed []byte
		frame, computed = helloFrame(f, nil, nil)
		copy(computed, f["mac"].([]byte))
	case "acquire":
		frame = wire.AcquireFrame(id, waitMs, leaseMs, string(key))
	case "acquire_limited":
		frame = wire.AcquireLimitedFrame(id, waitMs, leaseMs, uint16(f.number("limit", 0)), string(key))
	case "acquire_set":
		var keys []string
		for _, key := range f.list("keys") {
			keys = append(keys, string(key.([]byte)))
		}
		frame = wire.AcquireSetFrame(id, waitMs, leaseMs, keys)
	case "inspect":
		frame = wire.InspectFrame(id, string(key))
	case "release":
		frame = wire.ReleaseFrame(id, token, string(key))
	case "extend":
		frame = wire.ExtendFrame(id, token, leaseMs, string(key))
	case "cancel":
		frame = wire.CancelFrame(id, f.number("acquire_id", 0), string(key))
	case "ping":
		frame = wire.PingFrame(f.number("echo", 0))
	default:
		return fail("a client sends no %q", name)
	}
	return ok(field{"wire", frame})
}

// helloFrame returns the client's hello frame, and the slice of it that holds the MAC.
func helloFrame(f fields, secret, greeting []byte) (frame, mac []byte) {
	hello := wire.Hello{
		Version: byte(f.number("version", 0)), ClientID: f.number("client_id", 0),
		Connection: uint32(f.number("connection", 0)), Nonce: f["client_nonce"].([]byte), Label: f["label"].([]byte),
	}
	frame = hello.Frame(secret, greeting)
	end := len(frame) - len(hello.Label)
	return frame, frame[end-wire.ClientMacBytes : end]
}

func decode(_ *adapter, _ context.Context, f fields) answer {
	if f.word("dir", "") != "server" {
		return answer{status: "unsupported"}
	}
	data := f["wire"].([]byte)
	if f.word("frame", "") == "greeting" {
		g, err := wire.ParseGreeting(data)
		if err != nil {
			return answerFor(err)
		}
		return ok(field{"frame", "greeting"}, field{"min_version", g.MinVersion}, field{"max_version", g.MaxVersion},
			field{"mode", g.Mode}, field{"slot", g.Slot}, field{"nonce", g.Nonce})
	}
	var reader wire.ReplyReader
	reader.Add(data)
	reply, err := reader.Next()
	if err != nil {
		return answerFor(err)
	}
	if reply == nil || reader.Buffered() != 0 {
		return answerFor(&wire.Malformed{Layer: "stream", Why: "not one whole frame"})
	}
	name, values, err := describeReply(reply)
	if err != nil {
		return answerFor(err)
	}
	return ok(append([]field{{"frame", name}}, values...)...)
}

// repliesWithOnlyAnID maps these replies' ops to their names.
var repliesWithOnlyAnID = map[byte]string{
	wire.ReplyTimedOut: "timed_out", wire.ReplyOverloaded: "overloaded", wire.ReplyReleased: "released",
	wire.ReplyNotHeld: "not_held", wire.ReplyCancelled: "cancelled",
}

// describeReply checks a reply's values as the core does, and returns them with the spec's names.
func describeReply(r *wire.Reply) (name string, values []field, err error) {
	id := field{"request_id", r.ID}
	switch r.Op {
	case wire.ReplyWelcome:
		return "welcome", []field{
			{"role", r.Code}, {"keepalive_s", r.KeepaliveS}, {"fingerprint", r.Fingerprint}, {"proof", r.Proof}, {"leader", r.Tail},
		}, wire.CheckWelcome(r.Code, r.KeepaliveS)
	case wire.ReplyGranted:
		return "granted", []field{id, {"token", r.Token}, {"waited_ms", r.Ms}}, nil
	case wire.ReplyExtended:
		return "extended", []field{id, {"lease_ms", r.Ms}}, nil
	case wire.ReplyHolders:
		holders, err := wire.ParseHolders(r.Tail)
		return "holders", []field{
			id, {"holders", r.Holders}, {"waiters", r.Waiters}, {"paused_ms", r.Ms}, {"oldest", oldest(holders)},
		}, err
	case wire.ReplyDropped:
		return "dropped", []field{{"token", r.Token}, {"reason", r.Code}}, wire.CheckDropReason(r.Code)
	case wire.ReplyLeader:
		return "leader", []field{{"leader", r.Tail}}, nil
	case wire.ReplyError:
		return "error", []field{id, {"code", r.Code}, {"text", r.Tail}}, wire.CheckErrorCode(r.Code)
	case wire.ReplyPing:
		return "ping", []field{{"echo", r.ID}}, nil
	}
	return repliesWithOnlyAnID[r.Op], []field{id}, nil
}

// oldest rebuilds the field "oldest" from the parsed holders, so that the vectors check their values
// too.
func oldest(holders []wire.Holder) (data []byte) {
	for _, h := range holders {
		data = binary.BigEndian.AppendUint64(data, h.Token)
		data = binary.BigEndian.AppendUint16(data, h.Limit)
		data = binary.BigEndian.AppendUint32(data, h.RemainingMs)
		data = append(append(data, byte(len(h.Label))), h.Label...)
	}
	return data
}

func mac(_ *adapter, _ context.Context, f fields) answer {
	_, computed := helloFrame(f, f["secret"].([]byte), f["greeting"].([]byte))
	return ok(field{"mac", computed})
}

func proof(_ *adapter, _ context.Context, f fields) answer {
	welcome := wire.Welcome{
		Role: byte(f.number("role", 0)), KeepaliveS: uint16(f.number("keepalive_s", 0)),
		Fingerprint: f["fingerprint"].([]byte), Leader: f["leader"].([]byte),
	}
	return ok(field{"proof", welcome.Proof(f["secret"].([]byte), f["greeting"].([]byte), f["client_nonce"].([]byte))})
}
