package main

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const (
	dialTimeout = 5 * time.Second
	// The library keeps using a silent node unless keepalives are on. These are etcdctl's defaults.
	keepAliveTime    = 2 * time.Second
	keepAliveTimeout = 6 * time.Second
)

// etcdLocker has one connection per endpoint and a single session. All its locks share the
// session's lease.
type etcdLocker struct {
	client  *clientv3.Client
	session *concurrency.Session
}

func (d dialer) openEtcd(ctx context.Context, endpoints []string) (locker, error) {
	return d.dialEtcd(ctx, endpoints)
}

func holdEtcd(ctx context.Context, endpoints []string, key string, lease time.Duration) (<-chan struct{}, error) {
	client, err := dialer{}.dialEtcd(ctx, endpoints, concurrency.WithTTL(int(lease.Seconds())))
	if err != nil {
		return nil, err
	}
	_, err = client.lock(ctx, key)
	return client.session.Done(), err
}

func (d dialer) dialEtcd(ctx context.Context, endpoints []string, options ...concurrency.SessionOption) (*etcdLocker, error) {
	client, err := clientv3.New(clientv3.Config{
		Endpoints:            endpoints,
		TLS:                  d.tls,
		DialTimeout:          dialTimeout,
		DialKeepAliveTime:    keepAliveTime,
		DialKeepAliveTimeout: keepAliveTimeout,
		Logger:               zap.NewNop(),
		Context:              ctx,
	})
	if err != nil {
		return nil, err
	}
	session, err := concurrency.NewSession(client, options...)
	if err != nil {
		client.Close()
		return nil, fmt.Errorf("can't open a session with etcd: %w", err)
	}
	return &etcdLocker{client, session}, nil
}

// lock acquires an etcd mutex. If the mutex is free, this takes a single transaction. TryLock
// would send the same one. Unlocking deletes the mutex's key.
func (e *etcdLocker) lock(ctx context.Context, key string) (*held, error) {
	mutex := concurrency.NewMutex(e.session, key)
	if err := mutex.Lock(ctx); err != nil {
		return nil, err
	}
	return &held{unlock: mutex.Unlock, token: mutex.Header().Revision}, nil
}

func (e *etcdLocker) close() { e.client.Close() }
