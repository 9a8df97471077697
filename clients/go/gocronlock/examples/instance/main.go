// Instance runs a job again and again, taking turns with other instances. Its argument is "locker"
// or "elector". Each run is recorded in the file that JOB_LOG names.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/go-co-op/gocron/v2"
	ticketing "github.com/ticketing-project/ticketing/clients/go"
	"github.com/ticketing-project/ticketing/clients/go/gocronlock"
)

func main() {
	if len(os.Args) != 2 || os.Args[1] != "locker" && os.Args[1] != "elector" {
		log.Fatal("usage: instance locker|elector")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := ticketing.NewClient("", ticketing.Lease(2*time.Second))
	check(err)
	defer client.Close()

	var scheduler gocron.Scheduler
	var task gocron.Task
	var closeLocks func(context.Context) error
	if os.Args[1] == "locker" {
		locker := gocronlock.NewLocker(client, 150*time.Millisecond, gocronlock.Options{})
		closeLocks = locker.Close
		scheduler, err = gocron.NewScheduler(gocron.WithDistributedLocker(locker))
		task = gocron.NewTask(func(ctx context.Context) {
			report(locker.WithTicket(ctx, "invoices", sendInvoices))
		})
	} else {
		elector := gocronlock.NewElector(client, "billing-leader", gocronlock.Options{})
		closeLocks = elector.Close
		scheduler, err = gocron.NewScheduler(gocron.WithDistributedElector(elector),
			gocron.WithGlobalJobOptions(gocron.WithSingletonMode(gocron.LimitModeReschedule)))
		task = gocron.NewTask(func(ctx context.Context) {
			report(elector.WithTicket(ctx, sendInvoices))
		})
	}
	check(err)
	_, err = scheduler.NewJob(gocron.DurationJob(200*time.Millisecond), task, gocron.WithName("invoices"))
	check(err)
	scheduler.Start()
	<-ctx.Done()
	check(scheduler.Shutdown()) // If a job is still running, its key must stay locked.
	closing, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	report(closeLocks(closing))
}

func sendInvoices(ctx context.Context, ticket *ticketing.Ticket) error {
	file, err := os.OpenFile(os.Getenv("JOB_LOG"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := fmt.Fprintln(file, "start", os.Getpid(), ticket.Token()); err != nil {
		return err
	}
	select {
	case <-time.After(100 * time.Millisecond):
	case <-ctx.Done():
	}
	_, err = fmt.Fprintln(file, "end", os.Getpid(), ticket.Token())
	return errors.Join(err, ctx.Err())
}

func report(err error) {
	if err != nil {
		log.Print(err)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
