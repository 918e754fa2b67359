package main

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/cell"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/cmd/queengate/internal/run"
	"github.com/queengate/queengate/controlplane/secrets"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/wait"
)

// The remedies for a missing key.
const (
	discardMessagesHint = "if it is lost, run `queengate discard-unreadable --messages` " + discardSettingsHint
	discardSecretsHint  = "if it is lost, run `queengate discard-unreadable --secrets` " + discardSettingsHint
	discardSettingsHint = "with the same settings, and --data for `up` (docs/operations/encryption.md)"
)

// checkEncryptionKeys fails if the broker could read none of the encrypted messages.
func checkEncryptionKeys(ctx context.Context, queues *pgxpool.Pool, keys *seal.Ring) error {
	err := cell.CheckKeys(ctx, queues, keys)
	if errors.Is(err, cell.ErrNoKeyFits) {
		return fmt.Errorf("broker.encryption_key: %w: restore that key; %s", err, discardMessagesHint)
	}
	return err
}

// storageKeys returns the keys of the secrets in the control database. The first encrypts. cellKey may be nil.
func storageKeys(c *config.Config, cellKey ed25519.PrivateKey) ([][]byte, error) {
	acme, err := c.ACMEOptions()
	if err != nil {
		return nil, usageError{err}
	}
	if cellKey == nil {
		return acme.Secrets, nil
	}
	return append(slices.Clip(acme.Secrets), cellKey.Seed()), nil
}

// checkStorageKeys fails if the gateway could read none of some kind of secret.
func checkStorageKeys(ctx context.Context, c *config.Config, control *pgxpool.Pool, cellKey ed25519.PrivateKey) error {
	keys, err := storageKeys(c, cellKey)
	if err != nil {
		return err
	}
	err = secrets.Check(ctx, control, keys)
	if errors.Is(err, secrets.ErrNoKeyFits) {
		return fmt.Errorf("acme.storage_keys: %w: restore the previous storage key or cell key; %s", err, discardSecretsHint)
	}
	return err
}

// ensureCellKey returns the cell key of the data folder. It creates one only if no stored secret needs the missing one.
func ensureCellKey(ctx context.Context, c *config.Config, dir *datadir.Dir, control *pgxpool.Pool) (ed25519.PrivateKey, error) {
	if _, missing := datadir.CellKey(dir.Path()); errors.Is(missing, os.ErrNotExist) {
		if err := checkStorageKeys(ctx, c, control, nil); err != nil {
			return nil, fmt.Errorf("%w; %w", missing, err)
		}
	}
	return dir.EnsureCellKey()
}

// checkKeysAtStart runs a check of stored data now. If its database is unavailable, the process starts, and stops when the check
// later finds that no key fits.
func (p *process) checkKeysAtStart(ctx context.Context, name string, available bool, check func(context.Context) error) error {
	attempt := func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
		defer cancel()
		return check(ctx)
	}
	if available {
		if err := attempt(ctx); err == nil || !pg.Away(err) && !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
	}
	p.group.Add(name, run.Func(func(ctx context.Context) error {
		for range wait.NowAndEvery(ctx, databaseRetry) {
			err := attempt(ctx)
			if errors.Is(err, cell.ErrNoKeyFits) || errors.Is(err, secrets.ErrNoKeyFits) {
				return err
			}
			if err == nil {
				break
			}
		}
		<-ctx.Done()
		return nil
	}))
	return nil
}
