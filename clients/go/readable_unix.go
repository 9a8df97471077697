//go:build unix

package ticketing

import (
	"net"
	"syscall"
)

// isReadable reports whether a socket has unread input or has ended. It never blocks, because Go's
// sockets are non-blocking.
func isReadable(socket net.Conn) (readable bool) {
	conn, ok := socket.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := conn.SyscallConn()
	if err != nil {
		return false
	}
	// Read would wait for the goroutine that is reading. Control fails only for a closed socket.
	_ = raw.Control(func(fd uintptr) {
		_, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK)
		readable = err == nil || err == syscall.ECONNRESET || err == syscall.ETIMEDOUT
	})
	return readable
}
