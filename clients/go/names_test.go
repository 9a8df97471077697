package ticketing

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// namedClient returns a client that has begun to connect to the shared server by a name.
func namedClient(t *testing.T, lookUp func(context.Context, string) ([]string, error)) (*Client, *call) {
	url := strings.Replace(sharedServer(t).url, "127.0.0.1", "nodes.test", 1)
	c, err := NewClient(url, Logger((&safeBuffer{}).logger()), option(func(o *dialOptions) error { o.lookUp = lookUp; return nil }))
	must(t, err)
	opened := newCall()
	c.driver.do(func(core *core, nowNs int64) {
		core.settings.connectForNs = int64(patience)
		core.open(opened, nowNs)
	})
	return c, opened
}

// REQ-URL-RESOLVE
func TestALookUpOutlivesItsAttempt(t *testing.T) {
	var lookUps atomic.Int32
	answer := make(chan struct{})
	c, opened := namedClient(t, func(ctx context.Context, _ string) ([]string, error) {
		lookUps.Add(1)
		<-answer
		return []string{"127.0.0.1"}, ctx.Err()
	})
	defer c.Close()
	c.driver.do(func(core *core, nowNs int64) {
		core.handleLinkEvent(core.link.onDeadline(nowNs), nowNs)
		core.link.reconnectNow(nowNs)
	})
	close(answer)
	must(t, receive(t, opened.done).err)
	if got := lookUps.Load(); got != 1 {
		t.Fatalf("got %d look-ups, want one for both attempts", got)
	}
}

// REQ-URL-RESOLVE
func TestANameIsLookedUpAgainAfterAnErrorOrAnEmptyAnswer(t *testing.T) {
	var lookUps atomic.Int32
	c, opened := namedClient(t, func(context.Context, string) ([]string, error) {
		switch lookUps.Add(1) {
		case 1:
			return []string{"127.0.0.3"}, errors.New("refused")
		case 2:
			return nil, nil
		}
		return []string{"127.0.0.1"}, nil
	})
	defer c.Close()
	must(t, receive(t, opened.done).err)
}

// REQ-SHUT-ENDS
func TestCloseCancelsALookUpAndDoesNotWaitForIt(t *testing.T) {
	began, answer, closed := make(chan context.Context, 1), make(chan struct{}), make(chan error, 1)
	defer close(answer)
	c, _ := namedClient(t, func(ctx context.Context, _ string) ([]string, error) {
		began <- ctx
		<-answer
		return nil, ctx.Err()
	})
	ctx := receive(t, began)
	go func() { closed <- c.Close() }()
	must(t, receive(t, closed))
	expect(t, ctx.Err(), context.Canceled)
}

// silentNameServer is a connection on which the resolver waits until it is closed.
type silentNameServer struct{ net.Conn }

func (silentNameServer) SetDeadline(time.Time) error { return nil }

// REQ-SHUT-ENDS
func TestCloseEndsTheQueriesOfTheProgramsResolver(t *testing.T) {
	sharedServer(t)
	asked := make(chan struct{}, 1)
	defer func(before *net.Resolver) { net.DefaultResolver = before }(net.DefaultResolver)
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		conn, _ := net.Pipe()
		defer signal(asked)
		return silentNameServer{conn}, ctx.Err()
	}}
	expectNothingLeft := expectNoLeak(t)
	c, _ := namedClient(t, lookUp)
	receive(t, asked)
	must(t, c.Close())
	expectNothingLeft()
}
