package wire

import (
	"bytes"
	"crypto/fips140"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
)

// Greeting is the first message that a server sends.
type Greeting struct {
	Raw                                []byte
	MinVersion, MaxVersion, Mode, Slot byte
	Nonce                              []byte
}

// SpeaksOurVersion reports whether the server supports this client's protocol version.
func (g *Greeting) SpeaksOurVersion() bool {
	return g.MinVersion <= ProtocolVersion && ProtocolVersion <= g.MaxVersion
}

// ParseGreeting parses a complete greeting. It validates the mode only if the server supports this
// client's protocol version.
func ParseGreeting(data []byte) (*Greeting, error) {
	if len(data) != GreetingBytes || !LooksLikeGreeting(data) {
		return nil, malformed("stream", "no greeting from a ticketing server")
	}
	rest := data[len(GreetingMagic):]
	g := &Greeting{Raw: data, MinVersion: rest[0], MaxVersion: rest[1], Mode: rest[2], Slot: rest[3], Nonce: rest[4:]}
	if g.SpeaksOurVersion() && g.Mode != ModeStandalone && g.Mode != ModeCluster {
		return nil, malformed("body", "mode %d is unknown", g.Mode)
	}
	return g, nil
}

// LooksLikeGreeting reports whether data could be the start of a greeting.
func LooksLikeGreeting(data []byte) bool {
	n := min(len(data), len(GreetingMagic))
	return bytes.Equal(data[:n], []byte(GreetingMagic)[:n])
}

// ClientNonce derives the client's nonce for a connection. The same seed and connection number
// always produce the same nonce.
func ClientNonce(seed []byte, connection uint64) []byte {
	hashed := append([]byte(NonceContext), seed...)
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(hashed, connection))
	return sum[:ClientNonceBytes]
}

// shortestFIPSKeyBytes is 112 bits.
const shortestFIPSKeyBytes = 14

// CheckMacKey returns an error if Go would panic on the secret as the key of a MAC, as it does on
// short keys under GODEBUG=fips140=only.
func CheckMacKey(secret []byte) error {
	if fips140.Enforced() && len(secret) < shortestFIPSKeyBytes {
		return errors.New("the key is too short for FIPS 140-only mode")
	}
	return nil
}

// Hello holds the fields that identify a client during the handshake.
type Hello struct {
	Version      byte
	ClientID     uint64
	Connection   uint32
	Nonce, Label []byte
}

// Mac returns the MAC that authenticates the hello frame. The caller must pass the server's
// complete greeting.
func (h *Hello) Mac(secret, greeting []byte) []byte {
	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte(MacContextClient))
	mac.Write(greeting)
	mac.Write(h.identity())
	mac.Write(h.Label)
	return mac.Sum(nil)
}

func (h *Hello) identity() []byte {
	identity := binary.BigEndian.AppendUint64([]byte{h.Version}, h.ClientID)
	identity = binary.BigEndian.AppendUint32(identity, h.Connection)
	return append(identity, h.Nonce...)
}

// Frame encodes the hello frame (H), including its MAC.
func (h *Hello) Frame(secret, greeting []byte) []byte {
	identity := h.identity()
	frame := header(OpHello, len(identity)+ClientMacBytes, len(h.Label))
	frame = append(frame, identity...)
	frame = append(frame, h.Mac(secret, greeting)...)
	return append(frame, h.Label...)
}

// Welcome holds the fields of the server's welcome frame. The server's proof is a MAC over these
// fields, the greeting and the client's nonce.
type Welcome struct {
	Role        byte
	KeepaliveS  uint16
	Fingerprint []byte
	Leader      []byte
}

// Proof returns the MAC that authenticates the server's welcome frame.
func (w *Welcome) Proof(secret, greeting, clientNonce []byte) []byte {
	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte(MacContextServer))
	mac.Write(greeting)
	mac.Write(clientNonce)
	mac.Write(binary.BigEndian.AppendUint16([]byte{w.Role}, w.KeepaliveS))
	mac.Write(w.Fingerprint)
	mac.Write(w.Leader)
	return mac.Sum(nil)
}

// SameProof compares two proofs in constant time.
func SameProof(one, other []byte) bool { return hmac.Equal(one, other) }
