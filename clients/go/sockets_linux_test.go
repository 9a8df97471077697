package ticketing

import (
	"net"
	"testing"
)

// The kernel refuses TCP options on a Unix socket, as some sandboxes do on every socket.
func TestARefusedSocketOptionIsIgnored(t *testing.T) {
	socket, err := net.ListenUnix("unix", &net.UnixAddr{Name: socketPath(t)})
	must(t, err)
	defer socket.Close()
	raw, err := socket.SyscallConn()
	must(t, err)
	must(t, prepareSocket("tcp4", "", raw))
}
