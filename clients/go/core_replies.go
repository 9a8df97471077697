package ticketing

import (
	"fmt"
	"time"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// This file dispatches each server reply to the corresponding request or ticket.

var (
	ofRelease         = ops(wire.OpRelease)
	ofExtend          = ops(wire.OpExtend)
	ofReleaseOrExtend = ofRelease | ofExtend
	ofCancel          = ops(wire.OpCancel)
	ofPing            = ops(wire.OpPing)
	ofInspect         = ops(wire.OpInspect)
	ofAny             = acquires | ofReleaseOrExtend | ofCancel | ofPing | ofInspect
)

var dropReasons = map[byte]LostReason{
	wire.DropLeaseOver:   LostLeaseOver,
	wire.DropOperator:    LostOperator,
	wire.DropOtherClient: LostOtherClient,
}

// requestErrorKinds maps request-specific error codes to their error kinds.
var requestErrorKinds = map[byte]Kind{
	wire.ErrorBadFrame:       KindProtocol,
	wire.ErrorLeaseTooLong:   KindInvalidArgument,
	wire.ErrorForbidden:      KindAuth,
	wire.ErrorUpgradePending: KindInvalidArgument,
}

// protocolError returns an error that describes a protocol violation. Such an error causes the
// client to disconnect from the server.
func protocolError(format string, args ...any) error {
	return &wire.Malformed{Layer: "state", Why: fmt.Sprintf(format, args...)}
}

// readReply handles one reply and reports whether the client must reconnect. It returns an error if
// the reply is invalid.
func (c *core) readReply(reply *wire.Reply, nowNs int64) (mustReconnect bool, err error) {
	switch reply.Op {
	case wire.ReplyGranted:
		return false, c.readGranted(reply, nowNs)
	case wire.ReplyTimedOut:
		return false, c.readTimedOut(reply, nowNs)
	case wire.ReplyOverloaded:
		r, err := c.requests.takePending(reply.ID, acquires)
		if err == nil {
			c.requests.fail(r, newError(KindOverloaded, "the server has no room for %s now", quoted(r.shownKeys)))
		}
		return false, err
	case wire.ReplyReleased:
		r, err := c.requests.takePending(reply.ID, ofRelease)
		if err == nil {
			c.tickets.onReleaseReply(r, true, nowNs)
		}
		return false, err
	case wire.ReplyNotHeld:
		return false, c.readNotHeld(reply, nowNs)
	case wire.ReplyExtended:
		return false, c.readExtended(reply, nowNs)
	case wire.ReplyCancelled:
		return false, c.readCancelled(reply, nowNs)
	case wire.ReplyDropped:
		if err := wire.CheckDropReason(reply.Code); err != nil {
			return false, err
		}
		c.tickets.dropped(reply.Token, dropReasons[reply.Code], nowNs)
		return false, nil
	case wire.ReplyPing:
		r, err := c.requests.takePending(reply.ID, ofPing)
		if err == nil {
			c.requests.settle(r, outcome{})
		}
		return false, err
	case wire.ReplyHolders:
		return false, c.readHolders(reply)
	case wire.ReplyError:
		return c.readError(reply, nowNs)
	}
	return false, protocolError("unexpected frame %c after the handshake", reply.Op)
}

func (c *core) readGranted(reply *wire.Reply, nowNs int64) error {
	if _, has := c.tickets.held[reply.Token]; has || reply.Token == 0 {
		return protocolError("token %d is not valid for a new ticket", reply.Token)
	}
	r, err := c.requests.takePending(reply.ID, acquires)
	if err != nil {
		return err
	}
	c.link.service.granted(reply.Token, r.sendCount)
	switch {
	case r.settled: // It was abandoned, and its cancel will release the ticket.
	case r.isCancelled:
		c.waitEnded(r, newError(KindTimeout, "%s: no server answered in time", waitEndedText(r)), nowNs)
	default:
		c.tickets.granted(r, reply.Token, reply.Ms, nowNs)
	}
	return nil
}

func (c *core) readCancelled(reply *wire.Reply, nowNs int64) error {
	r, err := c.requests.takePending(reply.ID, ofCancel)
	if err != nil {
		return err
	}
	acquire := c.requests.pending[r.acquireID]
	delete(c.requests.pending, r.acquireID)
	if acquire != nil && !acquire.settled {
		c.waitEnded(acquire, serverTimeout(waitEndedText(acquire)), nowNs)
	}
	return nil
}

func (c *core) readTimedOut(reply *wire.Reply, nowNs int64) error {
	r, err := c.requests.takePending(reply.ID, acquires)
	if err != nil || r.settled {
		return err
	}
	if r.waitMs == wire.WaitMsTry {
		const text = "%s is not available: it has a holder, a waiter is ahead, or grants are paused"
		c.requests.fail(r, newError(KindHeld, text, quoted(r.shownKeys)))
		return nil
	}
	c.waitEnded(r, serverTimeout(waitEndedText(r)), nowNs)
	return nil
}

// waitEnded fails an acquire request whose wait has timed out.
func (c *core) waitEnded(r *request, err error, nowNs int64) {
	if c.settings.observed {
		c.emit(notify{TimedOut{r.shownKeys, time.Duration(nowNs - r.calledNs)}})
	}
	c.requests.fail(r, err)
}

func waitEndedText(r *request) string {
	return fmt.Sprintf("the wait for %s ended after %d ms", quoted(r.shownKeys), r.waitMs)
}

func (c *core) readNotHeld(reply *wire.Reply, nowNs int64) error {
	r, err := c.requests.takePending(reply.ID, ofReleaseOrExtend)
	if err != nil {
		return err
	}
	switch {
	case r.op == wire.OpRelease:
		c.tickets.onReleaseReply(r, false, nowNs)
	case r.purpose == forAdopting:
		c.requests.fail(r, newError(KindNotHeld, "no ticket with token %d holds %s", r.token, quoted(r.shownKeys)))
	default:
		c.tickets.onNotHeld(r, nowNs)
	}
	return nil
}

func (c *core) readExtended(reply *wire.Reply, nowNs int64) error {
	r, err := c.requests.takePending(reply.ID, ofExtend)
	if err != nil {
		return err
	}
	if r.purpose != forAdopting {
		c.tickets.onExtended(r, reply.Ms, nowNs)
	} else if !r.settled {
		c.tickets.adopted(r, reply.Ms, nowNs)
	}
	return nil
}

func (c *core) readHolders(reply *wire.Reply) error {
	oldest, err := wire.ParseHolders(reply.Tail)
	if err != nil {
		return err
	}
	r, err := c.requests.takePending(reply.ID, ofInspect)
	if err != nil {
		return err
	}
	found := &Inspection{
		HolderCount: int(reply.Holders), WaiterCount: int(reply.Waiters), PausedFor: time.Duration(reply.Ms) * time.Millisecond,
	}
	for _, entry := range oldest {
		found.Holders = append(found.Holders, holderOf(entry))
	}
	c.requests.settle(r, outcome{inspection: found})
	return nil
}

func (c *core) readError(reply *wire.Reply, nowNs int64) (mustReconnect bool, err error) {
	if reply.Code == wire.ErrorNotServing {
		_, err := c.requests.match(reply.ID, ofAny)
		return err == nil, err // It had no effect and is resent.
	}
	kind, about := requestErrorKinds[reply.Code]
	if !about {
		return false, protocolError("%s about request %d", wire.Errors[reply.Code].Name, reply.ID)
	}
	r, err := c.requests.takePending(reply.ID, ofAny)
	if err != nil {
		return false, err
	}
	refused := newError(kind, "%s", describeError(reply.Code, string(reply.Tail)))
	switch {
	case r.op == wire.OpRelease:
		if !r.settled {
			c.tickets.completeRelease(r, refused, nowNs)
		}
	case r.op == wire.OpExtend && r.ticket != nil:
		if reply.Code == wire.ErrorForbidden && r.purpose != forCaller && !r.ticket.refusalLogged {
			r.ticket.refusalLogged = true
			c.warn("could not renew the ticket for %s: %s", quoted(r.ticket.shownKeys), refused.text)
		}
		c.tickets.onExtendFailed(r, refused, nowNs)
	default:
		c.requests.fail(r, refused)
	}
	return reply.Code == wire.ErrorBadFrame, nil
}

// describeError formats an error frame as a human-readable message.
func describeError(code byte, text string) string {
	name := wire.Errors[code].Name
	if text == "" {
		return name
	}
	return name + ": " + sanitised(text)
}
