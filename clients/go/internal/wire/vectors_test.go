package wire

import (
	"bytes"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// stanza is one test vector, as a map from field names to values.
type stanza map[string]string

var notFields = []string{
	"id", "frame", "dir", "flags", "why", "wire", "error", "layer", "answer", "hash", "result",
}

// stanzas reads a file of golden vectors; a missing file fails the test.
func stanzas(t testing.TB, name string) []stanza {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "..", "..", "spec", "vectors", name))
	if err != nil {
		t.Fatal(err)
	}
	var found []stanza
	for _, part := range strings.Split(string(text), "\n\n")[1:] {
		s := stanza{}
		for line := range strings.SplitSeq(strings.Trim(part, "\n"), "\n") {
			key, value, _ := strings.Cut(line, ":")
			s[key] = strings.TrimPrefix(value, " ")
		}
		found = append(found, s)
	}
	if len(found) == 0 {
		t.Fatalf("%s has no vectors", name)
	}
	return found
}

func unhex(t testing.TB, text string) []byte {
	t.Helper()
	data, err := hex.DecodeString(strings.TrimPrefix(text, "x:"))
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// fields returns the values: uint64 for integers, []byte for bytes and text, and [][]byte for keys.
func (s stanza) fields(t testing.TB) map[string]any {
	t.Helper()
	fields := map[string]any{}
	for key, text := range s {
		switch {
		case slices.Contains(notFields, key):
		case key == "keys":
			keys := [][]byte{}
			for part := range strings.SplitSeq(text, ",") {
				keys = append(keys, unhex(t, part))
			}
			fields[key] = keys
		case strings.HasPrefix(text, "x:"):
			fields[key] = unhex(t, text)
		default:
			number, err := strconv.ParseUint(text, 10, 64)
			if err != nil {
				t.Fatalf("%s: field %s: got error %v, want a number", s["id"], key, err)
			}
			fields[key] = number
		}
	}
	return fields
}

// helloFrame returns the hello frame for a vector's fields, and the slice of it that holds the MAC.
func helloFrame(f map[string]any, secret, greeting []byte) (frame, mac []byte) {
	hello := Hello{
		Version: byte(f["version"].(uint64)), ClientID: f["client_id"].(uint64),
		Connection: uint32(f["connection"].(uint64)), Nonce: f["client_nonce"].([]byte), Label: f["label"].([]byte),
	}
	frame = hello.Frame(secret, greeting)
	end := len(frame) - len(hello.Label)
	return frame, frame[end-ClientMacBytes : end]
}

// REQ-FRAME-BYTES: each request in the test vectors encodes to the expected bytes.
func TestRequestFramesMatchTheVectors(t *testing.T) {
	for _, s := range stanzas(t, "v5-client.vec") {
		f := s.fields(t)
		number := func(name string) uint64 { n, _ := f[name].(uint64); return n }
		raw := func(name string) []byte { b, _ := f[name].([]byte); return b }
		var frame []byte
		switch s["frame"] {
		case "hello":
			// The client computes the MAC itself, but these vectors have an arbitrary one.
			var mac []byte
			frame, mac = helloFrame(f, nil, nil)
			copy(mac, raw("mac"))
		case "acquire":
			frame = AcquireFrame(number("request_id"), uint32(number("wait_ms")), uint32(number("lease_ms")), string(raw("key")))
		case "acquire_limited":
			frame = AcquireLimitedFrame(number("request_id"), uint32(number("wait_ms")), uint32(number("lease_ms")),
				uint16(number("limit")), string(raw("key")))
		case "inspect":
			frame = InspectFrame(number("request_id"), string(raw("key")))
		case "acquire_set":
			var keys []string
			for _, key := range f["keys"].([][]byte) {
				keys = append(keys, string(key))
			}
			frame = AcquireSetFrame(number("request_id"), uint32(number("wait_ms")), uint32(number("lease_ms")), keys)
		case "release":
			frame = ReleaseFrame(number("request_id"), number("token"), string(raw("key")))
		case "extend":
			frame = ExtendFrame(number("request_id"), number("token"), uint32(number("lease_ms")), string(raw("key")))
		case "cancel":
			frame = CancelFrame(number("request_id"), number("acquire_id"), string(raw("key")))
		case "ping":
			frame = PingFrame(number("echo"))
		default:
			t.Fatalf("%s: a frame that this test does not know", s["id"])
		}
		if !bytes.Equal(frame, unhex(t, s["wire"])) {
			t.Errorf("%s: got frame %x, want %s", s["id"], frame, s["wire"])
		}
	}
}

// checkValues checks a reply's values as the core does.
func checkValues(reply *Reply) error {
	switch reply.Op {
	case ReplyWelcome:
		return CheckWelcome(reply.Code, reply.KeepaliveS)
	case ReplyDropped:
		return CheckDropReason(reply.Code)
	case ReplyError:
		return CheckErrorCode(reply.Code)
	case ReplyHolders:
		_, err := ParseHolders(reply.Tail)
		return err
	}
	return nil
}

// REQ-FRAME-OP REQ-FRAME-LENGTH: each malformed reply is rejected at the expected protocol layer.
func TestMalformedRepliesAreRejected(t *testing.T) {
	for _, s := range stanzas(t, "v5-server-malformed.vec") {
		replies, reader, err := feed(unhex(t, s["wire"]))
		if s["layer"] == "stream" {
			if err == nil && reader.Buffered() == 0 {
				t.Errorf("%s: got %v, want an error or an incomplete frame", s["id"], replies)
			}
		} else if refusal, ok := errors.AsType[*Malformed](err); !ok || refusal.Layer != s["layer"] {
			t.Errorf("%s: %v, where layer %s refuses", s["id"], err, s["layer"])
		}
	}
}

// feed passes chunks of bytes to a new reader and returns the replies up to the first error. It
// copies each reply's slices, which are valid only until the next read.
func feed(pieces ...[]byte) ([]Reply, *ReplyReader, error) {
	var replies []Reply
	reader := &ReplyReader{}
	for _, piece := range pieces {
		buffer := bytes.Clone(piece)
		reader.Add(buffer)
		reply, err := reader.Next()
		for ; reply != nil; reply, err = reader.Next() {
			if err := checkValues(reply); err != nil {
				return replies, reader, err
			}
			kept := *reply
			kept.Tail, kept.Proof = bytes.Clone(reply.Tail), bytes.Clone(reply.Proof)
			kept.Fingerprint = bytes.Clone(reply.Fingerprint)
			replies = append(replies, kept)
		}
		if err != nil {
			return replies, reader, err
		}
		clear(buffer) // Simulates the next read overwriting the buffer.
	}
	return replies, reader, nil
}

// REQ-FRAME-SPLIT: the reader gives the same result whether frames arrive one at a time, byte by
// byte or in one batch.
func TestReaderHandlesInputSplitAtAnyByte(t *testing.T) {
	var batch []byte
	var ops []byte
	for _, s := range stanzas(t, "v5-server.vec") {
		frame := unhex(t, s["wire"])
		batch, ops = append(batch, frame...), append(ops, frame[0])
		replies, _, err := feed(frame)
		if err != nil || len(replies) != 1 {
			t.Fatalf("%s: got %d replies and error %v, want 1 reply", s["id"], len(replies), err)
		}
		compareReply(t, s, &replies[0])
	}
	whole, _, err := feed(batch)
	if err != nil {
		t.Fatal(err)
	}
	for at, reply := range whole {
		if reply.Op != ops[at] {
			t.Fatalf("reply %d is %c, want %c", at, reply.Op, ops[at])
		}
	}
	var single [][]byte
	for at := range batch {
		single = append(single, batch[at:at+1])
	}
	replies, reader, err := feed(single...)
	if err != nil || !reflect.DeepEqual(replies, whole) || len(whole) != len(ops) || reader.Buffered() != 0 {
		t.Error("byte by byte the reader sees something else")
	}
}

// compareReply checks a reply against the expected fields in its test vector.
func compareReply(t *testing.T, s stanza, reply *Reply) {
	t.Helper()
	for name, value := range s.fields(t) {
		got := map[string]any{
			"request_id": reply.ID, "echo": reply.ID, "token": reply.Token,
			"waited_ms": uint64(reply.Ms), "lease_ms": uint64(reply.Ms),
			"reason": uint64(reply.Code), "code": uint64(reply.Code), "role": uint64(reply.Code),
			"keepalive_s": uint64(reply.KeepaliveS), "fingerprint": reply.Fingerprint,
			"proof": reply.Proof, "leader": reply.Tail, "text": reply.Tail, "oldest": reply.Tail,
			"holders": uint64(reply.Holders), "waiters": uint64(reply.Waiters), "paused_ms": uint64(reply.Ms),
		}[name]
		if data, isBytes := value.([]byte); isBytes && len(data) == 0 {
			value, got = 0, len(got.([]byte))
		}
		if !reflect.DeepEqual(got, value) {
			t.Errorf("%s: %s = %v, want %v", s["id"], name, got, value)
		}
	}
}

// REQ-FRAME-LENGTH: the reader rejects an invalid header without waiting for the body.
func TestReaderRefusesHeadersBeforeTheBody(t *testing.T) {
	refused := 0
	for _, s := range stanzas(t, "v5-server-malformed.vec") {
		if s["layer"] != "frame" {
			continue
		}
		refused++
		frame := unhex(t, s["wire"])
		reader := &ReplyReader{}
		reader.Add(frame[:min(len(frame), HeaderBytes)])
		if _, err := reader.Next(); err == nil {
			t.Errorf("%s: its header was accepted, want an error", s["id"])
		}
	}
	if refused == 0 {
		t.Error("no vector is refused at its header")
	}
}

func TestGreetingsMatchTheVectors(t *testing.T) {
	read := 0
	for _, s := range stanzas(t, "v5-preambles.vec") {
		if s["frame"] != "greeting" {
			continue
		}
		data := unhex(t, s["wire"])
		greeting, err := ParseGreeting(data)
		if s["error"] != "" {
			if err == nil && s["layer"] != "stream" {
				t.Errorf("%s: was accepted, want an error", s["id"])
			}
			continue
		}
		read++
		if err != nil {
			t.Errorf("%s: got error %v, want a valid greeting", s["id"], err)
			continue
		}
		want := s.fields(t)
		delete(want, "magic")
		got := map[string]any{
			"min_version": uint64(greeting.MinVersion), "max_version": uint64(greeting.MaxVersion),
			"mode": uint64(greeting.Mode), "slot": uint64(greeting.Slot), "nonce": greeting.Nonce,
		}
		if !reflect.DeepEqual(got, want) || !bytes.Equal(greeting.Raw, data) {
			t.Errorf("%s: got %v with bytes %x, want %v with %x", s["id"], got, greeting.Raw, want, data)
		}
	}
	if read == 0 {
		t.Error("no greeting was read")
	}
}

// REQ-HELLO-MAC REQ-CONN-PROOF REQ-BYTES-NONCE: the handshake hashes computed from known secrets,
// greetings and seeds match the test vectors.
func TestHashesMatchTheVectors(t *testing.T) {
	seen := map[string]int{}
	for _, s := range stanzas(t, "v5-hashes.vec") {
		f := s.fields(t)
		number := func(name string) uint64 { n, _ := f[name].(uint64); return n }
		raw := func(name string) []byte { b, _ := f[name].([]byte); return b }
		var result []byte
		switch s["hash"] {
		case "client_mac":
			_, result = helloFrame(f, raw("secret"), raw("greeting"))
		case "proof":
			welcome := Welcome{
				Role: byte(number("role")), KeepaliveS: uint16(number("keepalive_s")),
				Fingerprint: raw("fingerprint"), Leader: raw("leader"),
			}
			result = welcome.Proof(raw("secret"), raw("greeting"), raw("client_nonce"))
		case "client_nonce":
			result = ClientNonce(raw("seed"), number("connection"))
		default:
			continue // Clients only compare fingerprints.
		}
		seen[s["hash"]]++
		if !SameProof(result, unhex(t, s["result"])) {
			t.Errorf("%s: got hash %x, want %s", s["id"], result, s["result"])
		}
	}
	if len(seen) != 3 {
		t.Errorf("got vectors for %v, want all 3 hashes", seen)
	}
}
