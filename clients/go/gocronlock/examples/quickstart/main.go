// Quickstart runs one job under a lock.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/go-co-op/gocron/v2"
	ticketing "github.com/ticketing-project/ticketing/clients/go"
	"github.com/ticketing-project/ticketing/clients/go/gocronlock"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err) // Inside run, this would skip Close and could leave the key locked.
	}
}

func run() error {
	client, err := ticketing.Dial(context.Background(), "")
	if err != nil {
		return err
	}
	defer client.Close()
	locker := gocronlock.NewLocker(client, 0, gocronlock.Options{})
	scheduler, err := gocron.NewScheduler(gocron.WithDistributedLocker(locker))
	if err != nil {
		return err
	}
	defer scheduler.Shutdown()

	done := make(chan error, 1)
	task := gocron.NewTask(func(ctx context.Context) {
		done <- locker.WithTicket(ctx, "orders/42", func(_ context.Context, ticket *ticketing.Ticket) error {
			fmt.Printf("I hold %s with token %d\n", ticket.Key(), ticket.Token())
			return nil
		})
	})
	if _, err := scheduler.NewJob(gocron.DurationJob(time.Second), task, gocron.WithName("orders/42")); err != nil {
		return err
	}
	scheduler.Start()
	return <-done
}
