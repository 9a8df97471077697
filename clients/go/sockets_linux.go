package ticketing

import "syscall"

const (
	tcpUserTimeout = 18
	// It also ends a connection to a live server that has paused reading, so it must be long.
	userTimeoutMs = 120_000
)

// prepareSocket tells the kernel to drop the connection if the peer stops acknowledging data.
func prepareSocket(network, _ string, conn syscall.RawConn) error {
	if network == "unix" {
		return nil
	}
	return conn.Control(func(fd uintptr) {
		// Some kernels refuse the option, and the client works without it.
		_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, userTimeoutMs)
	})
}
