// Package ticketing is the Go client for Ticketing, a distributed lock server. A key has one
// holder at a time, unless you pass [Limit] or [Shared]. Waiters are served in order of arrival, and
// every grant comes with a fencing token.
//
//	client, err := ticketing.Dial(ctx, "")
//	if err != nil {
//		return err
//	}
//	defer client.Close()
//	return client.WithTicket(ctx, "orders/42", func(ctx context.Context, t *ticketing.Ticket) error {
//		return charge(ctx, t.Token())
//	})
//
// Everything in this package is safe for concurrent use unless documented otherwise.
package ticketing
