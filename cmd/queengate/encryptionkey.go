package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/cell"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/internal/settings/textfile"
)

const encryptionKeyFile = "keys/encryption.key"

// ensureEncryptionKey gives the broker of `up` its encryption keys. It creates one only if there is none and no queue has
// needed one.
func ensureEncryptionKey(ctx context.Context, dir *datadir.Dir, c *config.Broker, queues *pgxpool.Pool) error {
	if err := loadEncryptionKey(dir, c); err != nil || c.EncryptionKey != "" {
		return err
	}
	used, err := cell.UsesEncryption(ctx, queues)
	if err != nil {
		return fmt.Errorf("look for encrypted queues: %w", err)
	}
	if used {
		return fmt.Errorf("%s is missing, but the database has encrypted queues: restore the file; %s",
			dir.Path(encryptionKeyFile), discardMessagesHint)
	}
	if err := createEncryptionKey(dir); err != nil {
		return fmt.Errorf("encryption key: %w", err)
	}
	return loadEncryptionKey(dir, c)
}

// loadEncryptionKey adds the data folder's key, if it has one. Beside a configured key it only decrypts, so earlier messages
// stay readable.
func loadEncryptionKey(dir *datadir.Dir, c *config.Broker) error {
	path := dir.Path(encryptionKeyFile)
	raw, err := textfile.Read(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("encryption key: %w", err)
	}
	key := strings.TrimSpace(string(raw))
	if _, err := seal.ParseKey(key); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if c.EncryptionKey == "" {
		c.EncryptionKey = conf.Secret(key)
	} else {
		c.ReadKeys += conf.Secret(" " + key)
	}
	return nil
}

func createEncryptionKey(dir *datadir.Dir) error {
	if _, err := dir.Sub("keys"); err != nil {
		return err
	}
	var secret [32]byte
	rand.Read(secret[:])
	text := append(hex.AppendEncode(nil, secret[:]), '\n')
	return dir.WriteFile(encryptionKeyFile, text)
}
