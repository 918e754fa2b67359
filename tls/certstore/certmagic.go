package certstore

import (
	"context"
	"errors"
	"io/fs"

	"github.com/caddyserver/certmagic"
	"github.com/jackc/pgx/v5"
)

var _ certmagic.Storage = (*Store)(nil)

// keyOrBelow matches $1 itself and, as a directory, the keys below it.
const keyOrBelow = `(key = $1 OR starts_with(key, $1 || '/'))`

// Store implements certmagic.Storage.
func (s *Store) Store(ctx context.Context, key string, value []byte) error {
	return s.exec(ctx, `INSERT INTO queengate.acme_storage (key, value) VALUES ($1, $2)
		ON CONFLICT (key) DO UPDATE SET value = $2, modified_at = now()`, key, s.keys.Encrypt(key, value))
}

// Load implements certmagic.Storage.
func (s *Store) Load(ctx context.Context, key string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	var value []byte
	err := s.pool.QueryRow(ctx, `SELECT value FROM queengate.acme_storage WHERE key = $1`, key).Scan(&value)
	if err != nil {
		return nil, notExist(err)
	}
	value, _, err = s.keys.Decrypt(key, value)
	return value, err
}

// Delete implements certmagic.Storage.
func (s *Store) Delete(ctx context.Context, key string) error {
	return s.exec(ctx, `DELETE FROM queengate.acme_storage WHERE `+keyOrBelow, key)
}

// Exists implements certmagic.Storage.
func (s *Store) Exists(ctx context.Context, key string) bool {
	_, err := s.Stat(ctx, key)
	return err == nil
}

// Stat implements certmagic.Storage.
func (s *Store) Stat(ctx context.Context, key string) (certmagic.KeyInfo, error) {
	info := certmagic.KeyInfo{Key: key}
	err := s.pool.QueryRow(ctx, `SELECT modified_at, length(value) - $2, key = $1 FROM queengate.acme_storage
		WHERE `+keyOrBelow+` LIMIT 1`, key, s.keys[0].Overhead()).Scan(&info.Modified, &info.Size, &info.IsTerminal)
	return info, notExist(err)
}

// List implements certmagic.Storage.
func (s *Store) List(ctx context.Context, dir string, recursive bool) ([]string, error) {
	rows, _ := s.pool.Query(ctx, `
		SELECT DISTINCT CASE WHEN $2 THEN key ELSE $1 || split_part(substr(key, length($1) + 1), '/', 1) END
		FROM queengate.acme_storage WHERE starts_with(key, $1) ORDER BY 1`, dir+"/", recursive)
	keys, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err == nil && len(keys) == 0 {
		return nil, fs.ErrNotExist
	}
	return keys, err
}

func notExist(err error) error {
	if errors.Is(err, pgx.ErrNoRows) {
		return fs.ErrNotExist
	}
	return err
}
