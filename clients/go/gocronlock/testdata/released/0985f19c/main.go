// This program uses what commit 0985f19c added to the API. It must keep working unchanged.
package main

import (
	"context"
	"log"
	"time"

	"github.com/go-co-op/gocron/v2"
	ticketing "github.com/ticketing-project/ticketing/clients/go"
	"github.com/ticketing-project/ticketing/clients/go/gocronlock"
)

func main() {
	ctx := context.Background()
	client, err := ticketing.NewClient("", ticketing.KeyPrefix("0985f19c/"))
	check("create", err)
	defer client.Close()

	locker := gocronlock.NewLocker(client, time.Minute, gocronlock.Options{})
	elector := gocronlock.NewElectorWithHold(client, "leader", time.Minute, gocronlock.Options{})
	scheduler, err := gocron.NewScheduler(gocron.WithDistributedLocker(locker))
	check("schedule", err)
	for _, skipLateTicks := range []func(gocron.Scheduler){locker.SkipLateTicks, elector.SkipLateTicks} {
		skipLateTicks(scheduler)
	}
	scheduler.Start()
	lock, err := locker.Lock(ctx, "report")
	check("lock", err)
	check("unlock", lock.Unlock(ctx))
	check("lead", elector.IsLeader(ctx))
	check("shut down", scheduler.Shutdown())
}

func check(what string, err error) {
	if err != nil {
		log.Fatalf("failed: %s: %v", what, err)
	}
}
