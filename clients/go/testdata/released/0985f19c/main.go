// Commit 0985f19c added names only to gocronlock, which has its own program. This one uses the timeouts
// and a URL that the commit began to accept. It must keep working unchanged.
package main

import (
	"context"
	"log"
	"math"
	"os"

	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

func main() {
	ctx, url := context.Background(), "\uFEFF"+os.Getenv("TICKETING_URL")
	client, err := ticketing.Dial(ctx, url, ticketing.ConnectFor(math.MaxInt64), ticketing.ReplyTimeout(math.MaxInt64))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	if _, err := client.Acquire(ctx, "0985f19c/job", ticketing.WaitTimeout(math.MaxInt64)); err != nil {
		log.Fatal(err)
	}
}
