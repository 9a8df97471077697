// Package wire encodes requests and decodes replies. Its functions use no clocks, sockets
// or sources of randomness, and may be called from any goroutine.
package wire
