// Commit e37a5199 added no names, but changed how a client closes.
// This program must keep working unchanged.
package main

import (
	"context"
	"log"

	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

func main() {
	ctx := context.Background()
	for range 2 {
		client, err := ticketing.Dial(ctx, "")
		if err != nil {
			log.Fatal(err)
		}
		if _, err := client.TryAcquire(ctx, "e37a5199/job"); err != nil {
			log.Fatal(err)
		}
		if err := client.Close(); err != nil {
			log.Fatal(err)
		}
	}
}
