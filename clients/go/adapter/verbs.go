package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	ticketing "github.com/ticketing-project/ticketing/clients/go"
	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

const features = "sync,detach,cancel,cancel_after,scope,scope_cancel,background,renewal,events," +
	"forget,slow_hook,tls,mtls,unix,ipv6,fractional,contend"

var errBody = errors.New("the body's own error")

type field struct {
	name  string
	value any
}

type answer struct {
	status string
	fields []field
}

func ok(fields ...field) answer { return answer{"ok", fields} }

func fail(format string, args ...any) answer {
	return answer{"fail", []field{{"text", []byte(fmt.Sprintf(format, args...))}}}
}

// answerFor converts an error into an answer for the harness.
func answerFor(err error) answer {
	var known *ticketing.Error
	var malformed *wire.Malformed
	kind := ""
	switch {
	case err == nil:
		return ok()
	case errors.As(err, &known):
		kind = string(known.Kind)
	case errors.As(err, &malformed):
		kind = "malformed"
	case errors.Is(err, context.Canceled):
		kind = "cancelled"
	case errors.Is(err, errBody):
		kind = "body"
	default:
		return fail("%v", err)
	}
	endedByServer := 0
	if known != nil && known.EndedByServer() {
		endedByServer = 1
	}
	return answer{"err", []field{{"kind", kind}, {"text", []byte(err.Error())}, {"ended_by_server", endedByServer}}}
}

// client wraps an open Ticketing client and records which kinds of event it emits.
type client struct {
	*ticketing.Client
	mu   sync.Mutex
	seen []string
}

const (
	acquiring = "key keys lease_ms lease_ns wait_ms wait_ns auto_extend try text limit shared "
	opening   = "api url secret client_id seed label name key_prefix lease_ms wait_ms connect_for_ms reply_timeout_ms " +
		"release_on_close lazy event_delay_ms fingerprint tls_ca tls_cert tls_key tls_server_name"
)

// verbs maps each harness command to its handler and its command-specific fields.
var verbs = map[string]struct {
	takes string
	run   func(*adapter, context.Context, fields) answer
}{
	"hello": {"", func(*adapter, context.Context, fields) answer {
		return ok(field{"protocol", 1}, field{"language", "go"}, field{"client", ticketing.Version},
			field{"runtime", runtime.Version()}, field{"features", features}, field{"digest", wire.SpecDigest})
	}},
	"encode": {"dir frame version client_id connection client_nonce mac label request_id wait_ms lease_ms key keys token " +
		"acquire_id echo role keepalive_s fingerprint proof leader waited_ms reason code text limit holders waiters paused_ms oldest", encode},
	"decode": {"dir frame wire", decode},
	"mac":    {"secret greeting version client_id connection client_nonce label", mac},
	"proof":  {"secret greeting client_nonce role keepalive_s fingerprint leader", proof},
	"nonce": {"seed connection", func(_ *adapter, _ context.Context, f fields) answer {
		return ok(field{"nonce", wire.ClientNonce(f["seed"].([]byte), f.number("connection", 0))})
	}},
	"open":    {opening, open},
	"acquire": {acquiring, acquire},
	"scope":   {acquiring + "hold_ms raise", scope},
	"contend": {acquiring + "times file", contend},
	"adopt":   {"reference lease_ms lease_ns auto_extend", adopt},
	"inspect": {"key text", inspect},
	"release": {"ticket", func(a *adapter, ctx context.Context, f fields) answer { return answerFor(a.ticket(f).Release(ctx)) }},
	"extend": {"ticket lease_ms lease_ns", func(a *adapter, ctx context.Context, f fields) answer {
		ticket := a.ticket(f)
		lease := ticket.Lease()
		if given, has := durationOf(f, "lease"); has {
			lease = given
		}
		if err := ticket.Extend(ctx, lease); err != nil {
			return answerFor(err)
		}
		return ok(field{"remaining_ms", ticket.Remaining().Milliseconds()})
	}},
	"forget": {"ticket keep", forgetTicket},
	"hand_over": {"ticket", func(a *adapter, _ context.Context, f fields) answer {
		reference, err := a.ticket(f).HandOver()
		if err != nil {
			return answerFor(err)
		}
		return ok(field{"reference", reference})
	}},
	"ticket": {"ticket", func(a *adapter, _ context.Context, f fields) answer { return ticketFields(a.ticket(f)) }},
	"wait_lost": {"ticket timeout_ms", func(a *adapter, ctx context.Context, f fields) answer {
		select {
		case <-a.ticket(f).Done():
			return ok()
		case <-time.After(time.Duration(f.number("timeout_ms", 30_000)) * time.Millisecond):
			return answer{"err", []field{{"kind", "pending"}}}
		case <-ctx.Done():
			return answerFor(ctx.Err())
		}
	}},
	"ping": {"", func(a *adapter, ctx context.Context, f fields) answer { return answerFor(a.client(f).Ping(ctx)) }},
	"close": {"", func(a *adapter, ctx context.Context, f fields) answer {
		ctx.Done() // Close takes no context, so signal here that the call has started.
		return answerFor(a.client(f).Close())
	}},
	"events": {"", func(a *adapter, _ context.Context, f fields) answer {
		c := a.client(f)
		c.mu.Lock()
		defer c.mu.Unlock()
		words := strings.Join(c.seen, ",")
		c.seen = nil
		return ok(field{"events", words})
	}},
}

// named looks up a client or ticket by the name that the harness gave it.
func named[T any](a *adapter, all map[string]T, name string) T {
	a.mu.Lock()
	defer a.mu.Unlock()
	found, has := all[name]
	if !has {
		panic("nothing is named " + name)
	}
	return found
}

func (a *adapter) client(f fields) *client { return named(a, a.clients, f.word("client", "c")) }

func (a *adapter) ticket(f fields) *ticketing.Ticket {
	return named(a, a.tickets, f.word("ticket", "t"))
}

func (a *adapter) keep(f fields, ticket *ticketing.Ticket) answer {
	a.mu.Lock()
	a.tickets[f.word("as", "t")] = ticket
	a.mu.Unlock()
	return ticketFields(ticket)
}

// forgetTicket drops the adapter's references to a ticket. If the request specifies keep=lost, the
// adapter keeps the ticket's Done channel.
func forgetTicket(a *adapter, _ context.Context, f fields) answer {
	ticket := a.ticket(f)
	if f.word("keep", "") == "lost" {
		a.kept = append(a.kept, ticket.Done())
	}
	a.mu.Lock()
	maps.DeleteFunc(a.tickets, func(_ string, one *ticketing.Ticket) bool { return one == ticket })
	a.mu.Unlock()
	runtime.GC()
	return ok()
}

func ticketFields(t *ticketing.Ticket) answer {
	var keys [][]byte
	for _, key := range t.Keys() {
		keys = append(keys, []byte(key))
	}
	lost := 0
	if errors.Is(t.Err(), ticketing.ErrLost) {
		lost = 1
	}
	return ok(field{"key", []byte(t.Key())}, field{"keys", keys}, field{"token", t.Token()},
		field{"remaining_ms", t.Remaining().Milliseconds()}, field{"lost", lost})
}

// duration converts a value in the given unit to a time.Duration, clamping on overflow.
func duration(value any, unit time.Duration) time.Duration {
	if number, positive := value.(uint64); positive {
		return time.Duration(min(number, uint64(math.MaxInt64/unit))) * unit
	}
	return time.Duration(max(value.(int64), int64(math.MinInt64/unit))) * unit
}

// durationOf reads a duration field, which may be given in milliseconds or nanoseconds.
func durationOf(f fields, name string) (d time.Duration, given bool) {
	if value, given := f[name+"_ms"]; given {
		return duration(value, time.Millisecond), true
	}
	if value, given := f[name+"_ns"]; given {
		return duration(value, 1), true
	}
	return 0, false
}

func leaseOptions(f fields) []ticketing.LeaseOption {
	var options []ticketing.LeaseOption
	if lease, given := durationOf(f, "lease"); given {
		options = append(options, ticketing.Lease(lease))
	}
	if _, given := f["auto_extend"]; given {
		options = append(options, ticketing.AutoExtend(f.number("auto_extend", 0) == 1))
	}
	if limit, given := f["limit"]; given {
		holders, _ := strconv.Atoi(fmt.Sprint(limit)) // Limit takes no fraction; 0 is refused like one.
		options = append(options, ticketing.Limit(holders))
	}
	if f.number("shared", 0) == 1 {
		options = append(options, ticketing.Shared())
	}
	return options
}

func acquireOptions(f fields) []ticketing.AcquireOption {
	var options []ticketing.AcquireOption
	for _, option := range leaseOptions(f) {
		options = append(options, option)
	}
	if wait, given := durationOf(f, "wait"); given {
		options = append(options, ticketing.WaitTimeout(wait))
	}
	return options
}

// keysOf returns the keys and options of an acquire request.
func keysOf(f fields) ([]string, []ticketing.AcquireOption) {
	name, options := "key", acquireOptions(f)
	if _, many := f["keys"]; many {
		name = "keys"
	}
	if f.number("try", 0) == 1 { // For the calls that have no form like TryAcquire.
		options = append(options, ticketing.WaitTimeout(0))
	}
	var keys []string
	for _, key := range f.list(name) {
		keys = append(keys, string(key.([]byte)))
	}
	return keys, options
}

func (a *adapter) acquireTicket(ctx context.Context, f fields) (*ticketing.Ticket, error) {
	keys, options := keysOf(f)
	c := a.client(f)
	if _, many := f["keys"]; many {
		return c.AcquireSet(ctx, keys, options...)
	}
	if f.number("try", 0) == 1 {
		return c.TryAcquire(ctx, keys[0], leaseOptions(f)...)
	}
	return c.Acquire(ctx, keys[0], options...)
}

func acquire(a *adapter, ctx context.Context, f fields) answer {
	ticket, err := a.acquireTicket(ctx, f)
	if err != nil {
		return answerFor(err)
	}
	return a.keep(f, ticket)
}

func adopt(a *adapter, ctx context.Context, f fields) answer {
	ticket, err := a.client(f).Adopt(ctx, f.word("reference", ""), leaseOptions(f)...)
	if err != nil {
		return answerFor(err)
	}
	return a.keep(f, ticket)
}

func inspect(a *adapter, ctx context.Context, f fields) answer {
	found, err := a.client(f).Inspect(ctx, string(f["key"].([]byte)))
	if err != nil {
		return answerFor(err)
	}
	column := func(name string, of func(ticketing.Holder) any) field {
		var items []string
		for _, h := range found.Holders {
			items = append(items, show(of(h)))
		}
		return field{name, strings.Join(items, ",")}
	}
	return ok(field{"holders", found.HolderCount}, field{"waiters", found.WaiterCount},
		field{"paused_ms", found.PausedFor.Milliseconds()},
		column("tokens", func(h ticketing.Holder) any { return h.Token }),
		column("limits", func(h ticketing.Holder) any {
			if h.Shared {
				return wire.HolderLimitShared
			}
			return h.Limit
		}),
		column("remaining_ms", func(h ticketing.Holder) any { return h.Remaining.Milliseconds() }),
		column("labels", func(h ticketing.Holder) any { return []byte(h.Label) }),
		column("names", func(h ticketing.Holder) any { return []byte(h.Name) }))
}

func scope(a *adapter, ctx context.Context, f fields) answer {
	keys, options := keysOf(f)
	ended := ""
	body := func(inner context.Context, ticket *ticketing.Ticket) error {
		a.keep(f, ticket)
		select {
		case <-inner.Done():
			ended = "cancelled"
			return inner.Err()
		case <-time.After(time.Duration(f.number("hold_ms", 0)) * time.Millisecond):
			ended = "done"
		}
		if f.number("raise", 0) == 1 {
			return errBody
		}
		return nil
	}
	var err error
	if _, many := f["keys"]; many {
		err = a.client(f).WithSet(ctx, keys, body, options...)
	} else {
		err = a.client(f).WithTicket(ctx, keys[0], body, options...)
	}
	result := answerFor(err)
	if err == nil || errors.Is(err, ticketing.ErrLost) && ended != "" {
		result.fields = append(result.fields, field{"body", ended})
	}
	return result
}

func contend(a *adapter, ctx context.Context, f fields) answer {
	path := string(f["file"].([]byte))
	for range f.number("times", 0) {
		ticket, err := a.acquireTicket(ctx, f)
		if err == nil {
			err = count(path, ticket.Token())
		}
		if err == nil {
			err = ticket.Release(ctx)
		}
		if err != nil {
			return answerFor(err)
		}
	}
	return ok()
}

// count increments the counter in the file at path, and appends the token to the matching .tokens
// file.
func count(path string, token uint64) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	number, _ := strconv.Atoi(string(text)) // An empty file counts as 0.
	if err := os.WriteFile(path, []byte(strconv.Itoa(number+1)), 0o600); err != nil {
		return err
	}
	tokens, err := os.OpenFile(path+".tokens", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer tokens.Close()
	_, err = fmt.Fprintf(tokens, "%d\n", token)
	return err
}

func open(a *adapter, ctx context.Context, f fields) answer {
	c := &client{}
	delay := time.Duration(f.number("event_delay_ms", 0)) * time.Millisecond
	options := []ticketing.Option{ticketing.OnEvent(func(e ticketing.Event) {
		time.Sleep(delay)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.seen = append(c.seen, e.EventKind())
	}), ticketing.Logger(slog.New(warningHandler{slog.Default().Handler(), a.warnings}))}
	for _, option := range acquireOptions(f) {
		options = append(options, option)
	}
	url := ""
	for name, value := range f {
		data, _ := value.([]byte)
		switch name {
		case "url":
			url = string(data)
		case "secret":
			options = append(options, ticketing.Secret(string(data)))
		case "label":
			options = append(options, ticketing.Label(string(data)))
		case "name":
			options = append(options, ticketing.Name(string(data)))
		case "key_prefix":
			options = append(options, ticketing.KeyPrefix(string(data)))
		case "fingerprint":
			options = append(options, ticketing.Fingerprint(data))
		case "client_id":
			options = append(options, ticketing.ClientID(value.(uint64)))
		case "seed":
			options = append(options, ticketing.Seed([16]byte(data)))
		case "connect_for_ms":
			options = append(options, ticketing.ConnectFor(duration(value, time.Millisecond)))
		case "reply_timeout_ms":
			options = append(options, ticketing.ReplyTimeout(duration(value, time.Millisecond)))
		case "release_on_close":
			options = append(options, ticketing.ReleaseOnClose(value.(uint64) == 1))
		}
	}
	text := func(name string) string { data, _ := f[name].([]byte); return string(data) }
	options = append(options, ticketing.TLSFiles(text("tls_ca"), text("tls_cert"), text("tls_key")))
	if _, given := f["tls_server_name"]; given {
		options = append(options, ticketing.TLS(&tls.Config{ServerName: text("tls_server_name")}))
	}
	var err error
	if f["lazy"] == uint64(1) {
		c.Client, err = ticketing.NewClient(url, options...)
	} else {
		c.Client, err = ticketing.Dial(ctx, url, options...)
	}
	if err != nil {
		return answerFor(err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.clients[f.word("as", "c")] = c
	a.opened = append(a.opened, c)
	return ok()
}
