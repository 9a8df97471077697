// Commit 967af443 added no names, but changed how a repeated release ends.
// This program must keep working unchanged.
package main

import (
	"context"
	"errors"
	"log"

	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

const key = "967af443/job"

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	ctx := context.Background()
	first, err := ticketing.Dial(ctx, "")
	check(err)
	next, err := ticketing.Dial(ctx, "")
	check(err)
	defer next.Close()

	released, err := first.Acquire(ctx, key)
	check(err)
	check(released.Release(ctx))
	held, err := next.Acquire(ctx, key)
	check(err)
	check(first.Close())
	check(released.Release(ctx))
	check(released.Err())
	if _, err := next.TryAcquire(ctx, key); !errors.Is(err, ticketing.ErrHeld) {
		log.Fatalf("got %v, want %v", err, ticketing.ErrHeld)
	}
	check(held.Release(ctx))
}
