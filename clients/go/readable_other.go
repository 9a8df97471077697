//go:build !unix

package ticketing

import "net"

// isReadable returns false on platforms where a peek at the socket could block. There, a release
// may be written to a connection that ended while the program was stopped, which can hide a loss.
func isReadable(net.Conn) bool { return false }
