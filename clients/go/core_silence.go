package ticketing

import "github.com/ticketing-project/ticketing/clients/go/internal/wire"

// silenceAction says what the link must do about a connection on which nothing arrives.
type silenceAction int

const (
	keepWaiting silenceAction = iota
	sendPing
	sendScout
	giveUpConnection
)

// silence watches one connection, from its welcome onwards. A time that does not apply is never.
type silence struct {
	keepaliveNs, earlyNs int64
	isLeader, isScouting bool
	receivedNs, sentNs   int64
	// pingedNs is when the unanswered keep-alive ping was queued.
	pingedNs int64
	// askedNs is when a leader was sent the first request after it last spoke. A ping clears it.
	askedNs             int64
	dueNs, graceUntilNs int64
	// returnedNs is the time of the welcome, if the client was served before. Scouts then wait for a
	// first reply.
	returnedNs int64
	// graceSilenceNs is the beginning of the silence in which a late timer was last allowed for.
	graceSilenceNs int64
}

func newSilence(w welcome, nowNs int64) silence {
	return silence{
		keepaliveNs: w.keepaliveNs, earlyNs: w.keepaliveNs / wire.ClientEarlyPingDivisor, isLeader: w.role == wire.RoleLeader,
		returnedNs: never,
		receivedNs: nowNs, sentNs: nowNs, pingedNs: never, askedNs: never, graceSilenceNs: never,
	}
}

// onWrite records a write, and reports whether the next deadline may have become earlier.
func (s *silence) onWrite(nowNs int64) bool {
	s.sentNs = nowNs
	isFirst := s.isLeader && s.askedNs == never
	if isFirst || s.askedNs <= s.receivedNs {
		s.askedNs = nowNs
	}
	return isFirst
}

// nextDueNs returns when to call poll. Received bytes only postpone that, so they need no timer.
func (s *silence) nextDueNs() int64 {
	s.dueNs = max(min(s.deadNs(), s.pingNs(), s.earlyPingNs(), s.scoutNs()), s.graceUntilNs)
	return s.dueNs
}

// poll returns what is due. awaitsReply says whether any request is pending.
func (s *silence) poll(nowNs int64, awaitsReply bool) silenceAction {
	if isDead := s.deadNs() <= nowNs; isDead || s.scoutNs() <= nowNs {
		if s.allowForStall(nowNs) {
			return keepWaiting
		}
		if isDead {
			return giveUpConnection
		}
		s.isScouting = true
		return sendScout
	}
	isEarly := s.earlyPingNs() <= nowNs
	if s.pingNs() <= nowNs || isEarly && awaitsReply {
		s.pingedNs, s.sentNs, s.askedNs = nowNs, nowNs, never
		return sendPing
	}
	if isEarly {
		s.askedNs = never
	}
	return keepWaiting
}

// allowForStall allows for a timer so late that the client was stopped, with bytes perhaps unread.
func (s *silence) allowForStall(nowNs int64) bool {
	if !s.isLeader || nowNs-s.dueNs <= s.earlyNs || s.graceSilenceNs == s.receivedNs {
		return false
	}
	s.graceSilenceNs, s.graceUntilNs = s.receivedNs, nowNs+s.earlyNs
	return true
}

// stalled takes time in which the client could not run out of the wait for the ping's reply.
func (s *silence) stalled(lostNs int64) {
	if s.pingedNs != never {
		s.pingedNs += lostNs
	}
}

func (s *silence) deadNs() int64 {
	if s.pingedNs == never {
		return never
	}
	// A client that couldn't run sends its ping late, and the server still needs time to answer.
	return max(s.receivedNs+wire.SilenceKeepalives*s.keepaliveNs, s.pingedNs+s.keepaliveNs)
}

func (s *silence) pingNs() int64 {
	if s.pingedNs != never {
		return never
	}
	return min(s.receivedNs, s.sentNs) + s.keepaliveNs
}

func (s *silence) earlyPingNs() int64 {
	if s.pingedNs != never || s.askedNs == never {
		return never
	}
	return max(s.askedNs, s.receivedNs) + s.earlyNs
}

func (s *silence) scoutNs() int64 {
	if s.pingedNs == never || s.isScouting || !s.isLeader || s.receivedNs == s.returnedNs {
		return never
	}
	return max(s.pingedNs, s.receivedNs) + s.keepaliveNs/wire.ClientScoutDivisor
}
