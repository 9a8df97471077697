package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err) // Inside run, this would skip Close and could leave the key locked.
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := ticketing.Dial(ctx, "")
	if err != nil {
		return err
	}
	defer client.Close()

	return client.WithTicket(ctx, "orders/42", func(ctx context.Context, ticket *ticketing.Ticket) error {
		fmt.Printf("I hold %s with token %d\n", ticket.Key(), ticket.Token())
		return nil
	})
}
