// Commit 31feb5d3 added names only to gocronlock, which has its own program. This one uses the client
// as that adapter's users do. It must keep working unchanged.
package main

import (
	"context"
	"errors"
	"log"

	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

func main() {
	ctx := context.Background()
	client, err := ticketing.NewClient("", ticketing.KeyPrefix("31feb5d3/"))
	check("create", err == nil)
	_, err = client.TryAcquire(ctx, "job")
	check("acquire", err == nil)
	_, err = client.TryAcquire(ctx, "job")
	check("a held key", errors.Is(err, ticketing.ErrHeld))
	client.Close()
	_, err = client.TryAcquire(ctx, "job")
	check("a closed client", errors.Is(err, ticketing.ErrClosed))
}

func check(what string, holds bool) {
	if !holds {
		log.Fatalf("failed: %s", what)
	}
}
