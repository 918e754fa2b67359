package main

import (
	"crypto/ed25519"
	"errors"
	"fmt"

	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/textfile"
	"github.com/queengate/queengate/wire"
)

// cellKeys reads the gateways' public keys, by key id. A file may hold several.
func (c *brokerConfig) cellKeys() (map[string]ed25519.PublicKey, error) {
	byID := map[string]ed25519.PublicKey{}
	var errs []error
	for _, name := range c.CellKeys {
		text, err := textfile.Read(name)
		if err != nil {
			errs = append(errs, fmt.Errorf("broker.cell_keys: %w", err))
			continue
		}
		keys, err := datadir.ParseCellPublicKeys(text)
		if err != nil {
			errs = append(errs, fmt.Errorf("broker.cell_keys: %s: %w", name, err))
		}
		for _, key := range keys {
			byID[wire.KeyID(key)] = key
		}
	}
	return byID, errors.Join(errs...)
}
