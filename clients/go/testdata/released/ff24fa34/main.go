// Asks whether a server ended a wait, which commit ff24fa34 added.
// This program must keep working unchanged.
package main

import (
	"context"
	"errors"
	"log"
	"runtime"
	"time"

	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

func main() {
	for _, step := range []struct {
		url     string
		want    error
		skipped bool
	}{
		{"", nil, false},
		{"", ticketing.ErrTimeout, true},
		{"ticketing+unix:///nonexistent/ff24fa34", ticketing.ErrTimeout, false},
	} {
		client, err := ticketing.NewClient(step.url)
		if err != nil {
			log.Fatal(err)
		}
		defer client.Close()
		ticket, err := client.Acquire(context.Background(), "ff24fa34/job", ticketing.WaitTimeout(2*time.Second))
		var failure *ticketing.Error
		skipped := errors.As(err, &failure) && failure.EndedByServer()
		if !errors.Is(err, step.want) || skipped != step.skipped {
			log.Fatalf("got %v (skipped: %t), want %v (skipped: %t)", err, skipped, step.want, step.skipped)
		}
		defer runtime.KeepAlive(ticket)
	}
}
