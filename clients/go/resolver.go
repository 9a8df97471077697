package ticketing

import (
	"context"
	"net"
)

// lookUp returns the addresses of a host name, with the settings of net.DefaultResolver. Go's own
// resolver ignores a cancellation while it waits for a reply, so lookUp closes its sockets then.
func lookUp(ctx context.Context, host string) ([]string, error) {
	resolver, dial := &net.Resolver{}, new(net.Dialer).DialContext
	if shared := net.DefaultResolver; shared != nil {
		resolver.PreferGo, resolver.StrictErrors = shared.PreferGo, shared.StrictErrors
		if shared.Dial != nil {
			dial = shared.Dial
		}
	}
	resolver.Dial = func(query context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(query, network, address)
		if err == nil {
			context.AfterFunc(query, func() {
				if ctx.Err() != nil { // Otherwise, the query has merely ended or timed out.
					conn.Close()
				}
			})
		}
		return conn, err
	}
	return resolver.LookupHost(ctx, host)
}
