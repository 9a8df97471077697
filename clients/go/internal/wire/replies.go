package wire

import "encoding/binary"

// Reply is a decoded server frame. Op determines which fields are set.
type Reply struct {
	Op byte
	// ID is the request id or, for a ping, the echoed value.
	ID uint64
	// Token is the fencing token of the granted or dropped ticket.
	Token uint64
	// Ms is the wait time (for a grant), the lease duration (for an extension) or the rest of a pause
	// (for holders), in milliseconds.
	Ms uint32
	// Holders and Waiters are set only for a holders frame.
	Holders, Waiters uint32
	// Code depends on the frame type. It is an error code, the reason why a ticket was dropped, or
	// the server's role.
	Code byte
	// KeepaliveS, Fingerprint and Proof are set only for a welcome frame.
	KeepaliveS         uint16
	Fingerprint, Proof []byte
	// Tail is the leader's address, an error message or the input for ParseHolders. It is valid until
	// the next call to Next.
	Tail []byte
}

// ReplyReader splits a server's byte stream into replies. Between reads, it buffers at most one
// incomplete frame.
type ReplyReader struct {
	data []byte
	// borrowed is true if data points into the caller's buffer, which the next read overwrites.
	borrowed bool
	reply    Reply // The last reply returned, reused to avoid allocations.
}

// Buffered returns the number of bytes buffered for an incomplete frame.
func (r *ReplyReader) Buffered() int { return len(r.data) }

// Add feeds received bytes to the reader. The caller must not modify them until Next has returned
// nil.
func (r *ReplyReader) Add(data []byte) {
	r.borrowed = len(r.data) == 0
	if r.borrowed {
		r.data = data
	} else {
		r.data = append(r.data, data...)
	}
}

// Next returns the next complete frame, or nil if there is none yet. The result is valid until the
// next call. Next fails with Malformed at the first byte that violates the protocol.
func (r *ReplyReader) Next() (*Reply, error) {
	size := 0
	if len(r.data) > 0 {
		var err error
		if size, err = frameSize(r.data); err != nil {
			return nil, err
		}
	}
	if size == 0 || size > len(r.data) {
		if r.borrowed {
			r.data, r.borrowed = append([]byte(nil), r.data...), false
		}
		return nil, nil
	}
	r.reply = parseReply(r.data[:size])
	r.data = r.data[size:]
	return &r.reply, nil
}

// frameSize returns the size of the first frame in data, or 0 if its header is incomplete.
func frameSize(data []byte) (int, error) {
	bounds := serverBodyBounds[data[0]]
	if bounds.high == 0 {
		return 0, malformed("frame", "op 0x%02x is unknown", data[0])
	}
	if len(data) < HeaderBytes {
		return 0, nil
	}
	length := int(binary.BigEndian.Uint16(data[1:]))
	if length < bounds.low || length > bounds.high {
		return 0, malformed("frame", "a body of %d bytes, but %c needs %d to %d",
			length, data[0], bounds.low, bounds.high)
	}
	return HeaderBytes + length, nil
}

// parseReply parses a frame whose length has already been validated.
func parseReply(frame []byte) Reply {
	reply, body := Reply{Op: frame[0]}, frame[HeaderBytes:]
	switch reply.Op {
	case ReplyWelcome:
		reply.Code = body[0]
		reply.KeepaliveS = binary.BigEndian.Uint16(body[1:])
		reply.Fingerprint = body[3 : 3+FingerprintBytes]
		reply.Proof = body[3+FingerprintBytes : 3+FingerprintBytes+ProofBytes]
		reply.Tail = body[3+FingerprintBytes+ProofBytes:]
	case ReplyLeader:
		reply.Tail = body
	case ReplyDropped:
		reply.Token, reply.Code = binary.BigEndian.Uint64(body), body[8]
	case ReplyError:
		reply.ID, reply.Code, reply.Tail = binary.BigEndian.Uint64(body), body[8], body[9:]
	case ReplyGranted:
		reply.ID = binary.BigEndian.Uint64(body)
		reply.Token = binary.BigEndian.Uint64(body[8:])
		reply.Ms = binary.BigEndian.Uint32(body[16:])
	case ReplyExtended:
		reply.ID, reply.Ms = binary.BigEndian.Uint64(body), binary.BigEndian.Uint32(body[8:])
	case ReplyHolders:
		reply.ID = binary.BigEndian.Uint64(body)
		reply.Holders, reply.Waiters = binary.BigEndian.Uint32(body[8:]), binary.BigEndian.Uint32(body[12:])
		reply.Ms, reply.Tail = binary.BigEndian.Uint32(body[16:]), body[20:]
	default:
		reply.ID = binary.BigEndian.Uint64(body)
	}
	return reply
}

// Holder is one entry of a holders frame.
type Holder struct {
	Token       uint64
	Limit       uint16
	RemainingMs uint32
	Label       string
}

// ParseHolders parses the tail of a holders frame. It fails with Malformed if the tail is invalid.
func ParseHolders(tail []byte) ([]Holder, error) {
	const fixedBytes = 15 // The last of these is the label's length.
	var holders []Holder
	for len(tail) > 0 {
		if len(tail) < fixedBytes || len(tail) < fixedBytes+int(tail[fixedBytes-1]) {
			return nil, malformed("body", "a holder is cut off")
		}
		label := tail[fixedBytes:][:tail[fixedBytes-1]]
		h := Holder{
			Token: binary.BigEndian.Uint64(tail), Limit: binary.BigEndian.Uint16(tail[8:]),
			RemainingMs: binary.BigEndian.Uint32(tail[10:]), Label: string(label),
		}
		switch {
		case len(holders) == InspectHoldersMax:
			return nil, malformed("body", "more than %d holders are listed", InspectHoldersMax)
		case h.Limit == 0:
			return nil, malformed("body", "a holder has the limit 0")
		case len(label) > LabelBytesMax || !IsLabelText(label):
			return nil, malformed("body", "a holder's label is not valid")
		}
		holders, tail = append(holders, h), tail[fixedBytes+len(label):]
	}
	return holders, nil
}
