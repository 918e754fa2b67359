package main

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/conf"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/textfile"
)

const encryptionKeyFile = "keys/encryption.key"

// ensureEncryptionKey gives the broker of `up` the data folder's encryption key, creating one if none is configured.
// Beside a configured key, the folder's key only decrypts, so earlier messages stay readable.
func ensureEncryptionKey(dir *datadir.Dir, c *config.Broker) error {
	path := dir.Path(encryptionKeyFile)
	raw, err := textfile.Read(path)
	if errors.Is(err, os.ErrNotExist) {
		if c.EncryptionKey != "" {
			return nil
		}
		raw, err = createEncryptionKey(dir)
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

func createEncryptionKey(dir *datadir.Dir) ([]byte, error) {
	if _, err := dir.Sub("keys"); err != nil {
		return nil, err
	}
	var secret [32]byte
	rand.Read(secret[:])
	text := append(hex.AppendEncode(nil, secret[:]), '\n')
	return text, dir.WriteFile(encryptionKeyFile, text)
}
