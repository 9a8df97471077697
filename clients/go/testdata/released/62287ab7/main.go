// Commit 62287ab7 added no names, but changed how connecting is cancelled.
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
	brief, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	_, err := ticketing.Dial(brief, "ticketing+unix:///nonexistent/62287ab7", ticketing.ConnectFor(time.Minute))
	cancel()
	if !errors.Is(err, context.DeadlineExceeded) {
		log.Fatalf("connecting ended with %v", err)
	}

	client, err := ticketing.Dial(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	_, err = client.Acquire(ctx, "62287ab7/job")
	if err := errors.Join(err, client.Close()); err != nil {
		log.Fatal(err)
	}
}
