package ticketing

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"runtime"
	"strconv"
	"syscall"
)

// transport opens connections.
type transport struct {
	credentials *credentials
	lookUp      func(ctx context.Context, host string) ([]string, error)
}

// stream holds a connection and its underlying socket. Reads and writes go through the connection;
// the socket is kept because it can be closed without blocking.
type stream struct {
	net.Conn
	socket net.Conn
}

func (s *stream) isTLS() bool { return s.Conn != s.socket }

// openStream connects to an endpoint at one of its addresses, using TLS unless config is nil.
func openStream(ctx context.Context, to place, config *tls.Config) (*stream, error) {
	network, address := "tcp", net.JoinHostPort(to.address, strconv.Itoa(int(to.port)))
	if to.path != "" {
		network, address = "unix", to.path
	}
	dialer := net.Dialer{Control: prepareSocket}
	socket, err := dialer.DialContext(ctx, network, address)
	if limit := maxSocketPath(); errors.Is(err, syscall.EINVAL) && len(to.path) > limit {
		err = fmt.Errorf("%w: the path of a Unix socket can have at most %d bytes (got %d)", syscall.EINVAL, limit, len(to.path))
	}
	if err != nil || config == nil {
		return &stream{socket, socket}, err
	}
	if config.ServerName == "" {
		config.ServerName = to.host
	}
	conn := tls.Client(socket, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		socket.Close()
		return nil, err
	}
	return &stream{conn, socket}, nil
}

func maxSocketPath() int {
	if runtime.GOOS == "linux" || runtime.GOOS == "windows" {
		return 107
	}
	return 103
}

func connectionError(cause error, hint string) *Error {
	return newError(KindConnection, "%s", sanitised(describeNetError(cause)+hint)).from(cause)
}

// describeNetError returns a human-readable description of a connection error, with a suggested fix
// if one is known.
func describeNetError(err error) string {
	var dns *net.DNSError
	var untrusted *tls.CertificateVerificationError
	var noTLS tls.RecordHeaderError
	var alert tls.AlertError
	var op *net.OpError
	switch {
	case errors.As(err, &dns):
		return fmt.Sprintf("the name %q does not resolve (%s); check the URL", dns.Name, dns.Err)
	case errors.As(err, &untrusted):
		return fmt.Sprintf("the server's certificate is not trusted: %v%s", untrusted.Err, howToTrust(untrusted.Err))
	case errors.As(err, &noTLS):
		return fmt.Sprintf("TLS failed: %v (does the port speak TLS?)", noTLS)
	case errors.As(err, &alert):
		return fmt.Sprintf("TLS failed: %v (if the server asks for a certificate, give one in option TLS)", alert)
	case errors.Is(err, syscall.ECONNREFUSED):
		return "connection refused (is a server running there?)"
	case errors.Is(err, fs.ErrNotExist):
		return "no such socket (is a server running there?)"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "the server closed the connection"
	case errors.Is(err, context.DeadlineExceeded):
		return "no answer in time"
	case errors.As(err, &op):
		return op.Err.Error()
	}
	return err.Error()
}

// howToTrust suggests a fix for a rejected certificate, if a client option can solve the problem.
func howToTrust(err error) string {
	if _, ok := errors.AsType[x509.HostnameError](err); ok {
		return " (use a name from the certificate in the URL, or give one in option TLS)"
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return " (set its authority in option TLS)"
	}
	return ""
}
