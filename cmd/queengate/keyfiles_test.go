package main

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"io"
	"strings"
	"testing"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/datadir"
)

// A key that is read differently would leave the data that it protects unreadable.
func TestKeyFilesYieldTheSameKeyInEveryEncoding(t *testing.T) {
	t.Parallel()
	const hexKey = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"
	secret, hexErr := hex.DecodeString(hexKey)
	der, derErr := x509.MarshalPKCS8PrivateKey(ed25519.NewKeyFromSeed(secret))
	if err := errors.Join(hexErr, derErr); err != nil {
		t.Fatal(err)
	}
	pemKey := string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))

	for name, form := range map[string]struct {
		encoding         encoding.Encoding
		lineEnd, fileEnd string
	}{
		"UTF-8":                {unicode.UTF8, "\n", "\n"},
		"no final line end":    {unicode.UTF8, "\n", ""},
		"CRLF and empty lines": {unicode.UTF8, "\r\n", "\r\n\r\n"},
		"UTF-8 with a mark":    {unicode.UTF8BOM, "\r\n", "\r\n"},
		"UTF-16 little endian": {unicode.UTF16(unicode.LittleEndian, unicode.UseBOM), "\r\n", "\r\n"},
		"UTF-16 big endian":    {unicode.UTF16(unicode.BigEndian, unicode.UseBOM), "\n", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, err := datadir.Open(t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			defer dir.Close()
			save := func(file, text string) (path string) {
				text = strings.ReplaceAll(strings.TrimSpace(text), "\n", form.lineEnd) + form.fileEnd
				saved, encodeErr := form.encoding.NewEncoder().Bytes([]byte(text))
				_, folderErr := dir.Sub("keys")
				if err := errors.Join(encodeErr, folderErr, dir.WriteFile(file, saved)); err != nil {
					t.Fatal(err)
				}
				return dir.Path(file)
			}
			hexFile := save(encryptionKeyFile, hexKey)
			pemFile := save("keys/cell.key", pemKey)

			c, settings := config.New()
			if _, err := settings.Load("up", nil, []string{
				"QUEENGATE_BROKER_ENCRYPTION_KEY_FILE=" + hexFile,
				"QUEENGATE_BROKER_ENCRYPTION_READ_KEYS_FILE=" + hexFile,
				"QUEENGATE_ACME_STORAGE_KEYS_FILE=" + hexFile,
				"QUEENGATE_GATEWAY_CELL_KEY_FILE=" + pemFile,
			}, io.Discard, nil); err != nil {
				t.Fatal(err)
			}
			if c.Broker.EncryptionKey != hexKey || c.Broker.ReadKeys != hexKey {
				t.Errorf("payload keys: got %q and %q", c.Broker.EncryptionKey.Reveal(), c.Broker.ReadKeys.Reveal())
			}
			if acme, err := c.ACMEOptions(); err != nil || len(acme.Secrets) != 1 || !bytes.Equal(acme.Secrets[0], secret) {
				t.Errorf("storage keys: got %x, %v", acme.Secrets, err)
			}
			var fromFolder config.Broker
			if err := loadEncryptionKey(dir, &fromFolder); err != nil || fromFolder.EncryptionKey != hexKey {
				t.Errorf("payload key of the data folder: got %q, %v", fromFolder.EncryptionKey.Reveal(), err)
			}

			checkCellKey := func(source string, key ed25519.PrivateKey, err error) {
				if err != nil || !bytes.Equal(key.Seed(), secret) {
					t.Errorf("cell key of %s: got %x, %v", source, key, err)
				}
			}
			key, err := datadir.ParseCellKey([]byte(c.Gateway.CellKey.Reveal()))
			checkCellKey("the settings", key, err)
			key, err = findCellKey(c, pemFile)
			checkCellKey("--cell-key", key, err)
			key, err = dir.EnsureCellKey()
			checkCellKey("the data folder", key, err)
		})
	}
}
