package main

import (
	"context"
	"strings"
	"time"

	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

// ticketingLocker wraps a client with a single connection. The secret is read from
// TICKETING_SECRET.
type ticketingLocker struct{ client *ticketing.Client }

func (d dialer) openTicketing(ctx context.Context, endpoints []string) (locker, error) {
	scheme, options := "ticketing://", []ticketing.Option{}
	if d.tls != nil {
		scheme, options = "ticketings://", append(options, ticketing.TLS(d.tls))
	}
	client, err := ticketing.Dial(ctx, scheme+strings.Join(endpoints, ","), options...)
	if err != nil {
		return nil, err
	}
	return &ticketingLocker{client}, nil
}

func holdTicketing(ctx context.Context, endpoints []string, key string, lease time.Duration) (<-chan struct{}, error) {
	client, err := ticketing.Dial(ctx, "ticketing://"+strings.Join(endpoints, ","))
	if err != nil {
		return nil, err
	}
	ticket, err := client.Acquire(ctx, key, ticketing.Lease(lease))
	if err != nil {
		return nil, err
	}
	return ticket.Done(), nil
}

// lock acquires the key. If the leader fails, the client resends unanswered acquire and release
// requests automatically.
func (t *ticketingLocker) lock(ctx context.Context, key string) (*held, error) {
	ticket, err := t.client.Acquire(ctx, key)
	if err != nil {
		return nil, err
	}
	return &held{unlock: ticket.Release, token: int64(ticket.Token())}, nil
}

func (t *ticketingLocker) close() { t.client.Close() }
