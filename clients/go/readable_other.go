//go:build !unix

package ticketing

import "net"

// isReadable returns false on platforms where a peek at the socket could block.
func isReadable(net.Conn) bool { return false }
