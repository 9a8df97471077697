package main

import (
	"context"
	"fmt"
	"time"

	"github.com/go-zookeeper/zk"
)

const zookeeperSessionTimeout = 30 * time.Second

// zookeeperLocker has one session, and locks with the library's queue of ephemeral nodes.
type zookeeperLocker struct{ conn *zk.Conn }

func openZooKeeper(_ context.Context, endpoints []string) (locker, error) {
	conn, _, err := zk.Connect(endpoints, zookeeperSessionTimeout, zk.WithLogInfo(false))
	if err != nil {
		return nil, err
	}
	// Connect returns at once, but the session must exist before the measurement begins.
	if _, _, err := conn.Exists("/"); err != nil {
		conn.Close()
		return nil, fmt.Errorf("can't open a session with ZooKeeper: %w", err)
	}
	return &zookeeperLocker{conn}, nil
}

func (z *zookeeperLocker) lock(_ context.Context, key string) (*held, error) {
	lock := zk.NewLock(z.conn, "/"+key, zk.WorldACL(zk.PermAll))
	if err := lock.Lock(); err != nil {
		return nil, err
	}
	return &held{unlock: func(context.Context) error { return lock.Unlock() }}, nil
}

func (z *zookeeperLocker) close() { z.conn.Close() }
