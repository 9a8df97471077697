// This program uses what commit 31feb5d3 added to the API. It must keep working unchanged.
package main

import (
	"context"
	"errors"
	"log"
	"time"

	ticketing "github.com/ticketing-project/ticketing/clients/go"
	"github.com/ticketing-project/ticketing/clients/go/gocronlock"
)

func main() {
	ctx := context.Background()
	client, err := ticketing.NewClient("", ticketing.KeyPrefix("31feb5d3/"))
	check("create", err == nil)
	defer client.Close()

	locker := gocronlock.NewLocker(client, 0, gocronlock.Options{})
	lock, err := locker.Lock(ctx, "report")
	check("lock", err == nil && lock.Unlock(ctx) == nil)
	var closeLocker func(context.Context) error = locker.Close
	check("close the locker", closeLocker(ctx) == nil)
	_, err = locker.Lock(ctx, "report")
	check("a closed locker", errors.Is(err, ticketing.ErrClosed))

	first := gocronlock.NewElectorWithHold(client, "leader", time.Hour, gocronlock.Options{})
	check("lead", first.IsLeader(ctx) == nil)
	brief, cancel := context.WithTimeout(ctx, time.Millisecond)
	defer cancel()
	check("close waits for the hold", errors.Is(first.Close(brief), context.DeadlineExceeded))
	second := gocronlock.NewElectorWithHold(client, "leader", time.Hour, gocronlock.Options{})
	check("the hold", errors.Is(second.IsLeader(ctx), ticketing.ErrHeld))
}

func check(what string, holds bool) {
	if !holds {
		log.Fatalf("failed: %s", what)
	}
}
