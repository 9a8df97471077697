// Commit 40144d1b added no names, but changed how a wait times out.
// This program must keep working unchanged.
package main

import (
	"context"
	"errors"
	"log"
	"time"

	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

func main() {
	ctx := context.Background()
	client, err := ticketing.Dial(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	held, err := client.Acquire(ctx, "40144d1b/job")
	if err != nil {
		log.Fatal(err)
	}
	_, err = client.Acquire(ctx, "40144d1b/job", ticketing.WaitTimeout(50*time.Millisecond))
	if !errors.Is(err, ticketing.ErrTimeout) {
		log.Fatalf("the wait ended with %v", err)
	}
	if err := errors.Join(held.Release(ctx), client.Close()); err != nil {
		log.Fatal(err)
	}
}
