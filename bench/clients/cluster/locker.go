package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
)

const peerNames = "etcd, postgresql, redsync, ticketing or zookeeper"

// locker abstracts the client library being benchmarked. Its close method closes the library's
// connections.
type locker interface {
	lock(ctx context.Context, key string) (*held, error)
	close()
}

// held represents an acquired lock.
type held struct {
	unlock func(context.Context) error
	token  int64 // Increases with each holder of a key; 0 if the library has no tokens.
}

var errNotHeld = errors.New("the lock was no longer held")

type opener func(ctx context.Context, endpoints []string) (locker, error)

// dialer opens clients, with TLS unless its configuration is nil.
type dialer struct{ tls *tls.Config }

// openerOf returns a peer's opener. It uses TLS if ca names the file of an authority.
func openerOf(peer, ca string) (opener, error) {
	var with dialer
	if ca != "" {
		if peer != "etcd" && peer != "ticketing" {
			return nil, fmt.Errorf("-ca can't be used with -peer %s", peer)
		}
		text, err := os.ReadFile(ca)
		if err != nil {
			return nil, err
		}
		with.tls = &tls.Config{RootCAs: x509.NewCertPool()}
		if !with.tls.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("%s has no certificate", ca)
		}
	}
	switch peer {
	case "etcd":
		return with.openEtcd, nil
	case "postgresql":
		return openPostgreSQL, nil
	case "redsync":
		return openRedsync, nil
	case "ticketing":
		return with.openTicketing, nil
	case "zookeeper":
		return openZooKeeper, nil
	}
	return nil, fmt.Errorf("-peer is %q; expected %s", peer, peerNames)
}
