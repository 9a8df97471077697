package main

import (
	"context"
	"hash/crc32"

	"github.com/jackc/pgx/v5"
)

// postgresqlLocker takes advisory locks that belong to its session. The password is read from
// PGPASSWORD.
type postgresqlLocker struct{ conn *pgx.Conn }

func openPostgreSQL(ctx context.Context, endpoints []string) (locker, error) {
	conn, err := pgx.Connect(ctx, "postgres://postgres@"+endpoints[0]+"/postgres?sslmode=disable")
	if err != nil {
		return nil, err
	}
	return &postgresqlLocker{conn}, nil
}

// lock hashes the key, because an advisory lock is named by a number.
func (p *postgresqlLocker) lock(ctx context.Context, key string) (*held, error) {
	id := int64(crc32.ChecksumIEEE([]byte(key)))
	if _, err := p.conn.Exec(ctx, "SELECT pg_advisory_lock($1)", id); err != nil {
		return nil, err
	}
	return &held{unlock: func(ctx context.Context) error {
		var released bool
		err := p.conn.QueryRow(ctx, "SELECT pg_advisory_unlock($1)", id).Scan(&released)
		if err == nil && !released {
			return errNotHeld
		}
		return err
	}}, nil
}

func (p *postgresqlLocker) close() { p.conn.Close(context.Background()) }
