package main

import (
	"context"
	"errors"

	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

// redsyncLocker uses the Redsync library with its default settings. With several Redis servers,
// that is Redlock: a lock needs a majority of them.
type redsyncLocker struct {
	clients []*redis.Client
	locks   *redsync.Redsync
}

func openRedsync(ctx context.Context, endpoints []string) (locker, error) {
	r := &redsyncLocker{}
	var pools []redsyncredis.Pool
	for _, address := range endpoints {
		client := redis.NewClient(&redis.Options{Addr: address})
		r.clients = append(r.clients, client)
		if err := client.Ping(ctx).Err(); err != nil {
			r.close()
			return nil, err
		}
		pools = append(pools, goredis.NewPool(client))
	}
	r.locks = redsync.New(pools...)
	return r, nil
}

// lock starts again if Redsync runs out of tries, so that a starved caller shows as a long wait.
func (r *redsyncLocker) lock(ctx context.Context, key string) (*held, error) {
	mutex := r.locks.NewMutex(key)
	for {
		err := mutex.LockContext(ctx)
		if err == nil {
			break
		}
		if _, taken := errors.AsType[*redsync.ErrTaken](err); !taken && !errors.Is(err, redsync.ErrFailed) {
			return nil, err
		}
	}
	return &held{unlock: func(ctx context.Context) error {
		released, err := mutex.UnlockContext(ctx)
		if err == nil && !released {
			return errNotHeld
		}
		return err
	}}, nil
}

func (r *redsyncLocker) close() {
	for _, client := range r.clients {
		client.Close()
	}
}
