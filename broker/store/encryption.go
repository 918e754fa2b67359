package store

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

// UseKeys sets the keys with which the store encrypts KV values and decrypts errors for filters. It returns error texts still encrypted.
func (s *Store) UseKeys(keys *seal.Ring) { s.keys.Store(keys) }

var sealsValues = statement(`SELECT queen.seals_values($1)`)

// SealsValues reports whether the tenant's new error texts and trace data must be encrypted. One read, no lock.
func (s *Store) SealsValues(ctx context.Context, tenant uuid.UUID) (seals bool, err error) {
	const op = "look up encryption"
	err = s.queryRow(ctx, op, sealsValues, tenant).Scan(&seals)
	return seals, pg.Error(op, err)
}

// keyRetry is the Retry-After for a missing key: another broker may have it, or an operator may add it.
const keyRetry = 5 * time.Second

// KeyError turns an error of package seal into wire.MessageCorrupt, or into a retryable wire.EncryptionKeyMissing.
func KeyError(cause error) *wire.Error {
	if errors.Is(cause, seal.ErrBroken) {
		return wire.Wrap(wire.MessageCorrupt, cause)
	}
	e := wire.Wrap(wire.EncryptionKeyMissing, cause)
	e.RetryAfter = keyRetry
	return e
}

func isKeyError(err error) bool {
	return errors.Is(err, seal.ErrBroken) || errors.Is(err, seal.ErrKey) || errors.Is(err, seal.ErrNoKey)
}
