package plans

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/gob"
	"errors"
	"fmt"
	"time"
)

// The last-known-good file is
//
//	"queengate book 1\n" | 32 random bytes, the salt | AES-256-GCM of a document in gob, with its tag of 16 bytes
//
// The key is HKDF-SHA256 of the gateway's secret and the salt, so it is used once and the nonce can be zero. The magic line
// and the salt are authenticated too. Without the secret, the file reveals only its size and cannot be modified. Anyone who
// can write to the folder can substitute an older file, which is accepted until it expires.
const (
	sealedMagic = "queengate book 1\n"
	saltSize    = 32
	sealedInfo  = "queengate last-known-good book"
)

// document is what the file holds.
type document struct {
	Origin string    // identifies the control database
	Synced time.Time // when the rows were last known to be current
	Seq    int64     // of the last change in it
	Rows   rawRows   // must stay the last field; see appendGob
}

// Reasons why a file is unusable.
var (
	errNotSealed    = errors.New("it is truncated or not a snapshot file")
	errForeignSeal  = errors.New("it was not sealed with this gateway's secret, or something changed it since")
	errOtherOrigin  = errors.New("it belongs to another control database")
	errOtherVersion = errors.New("it was written by an incompatible version")
	errFuture       = errors.New("it is from the future: the clock is wrong")
)

// seal returns the encrypted file contents.
func (d *document) seal(secret []byte) ([]byte, error) {
	header := make([]byte, len(sealedMagic)+saltSize)
	copy(header, sealedMagic)
	rand.Read(header[len(sealedMagic):]) // it never fails
	aead, err := sealer(secret, header[len(sealedMagic):])
	if err != nil {
		return nil, err
	}
	text, err := d.appendGob(bytes.Clone(header), aead.Overhead())
	if err != nil {
		return nil, fmt.Errorf("encode the cache: %w", err)
	}
	// In place, because the text can take tens of megabytes.
	return aead.Seal(text[:len(header)], make([]byte, aead.NonceSize()), text[len(header):], header), nil
}

// unseal decrypts a file, which it overwrites, or says why it is unusable.
func unseal(file, secret []byte) (*document, error) {
	if len(file) < len(sealedMagic)+saltSize || !bytes.HasPrefix(file, []byte(sealedMagic)) {
		return nil, errNotSealed
	}
	header, sealed := file[:len(sealedMagic)+saltSize], file[len(sealedMagic)+saltSize:]
	aead, err := sealer(secret, header[len(sealedMagic):])
	if err != nil {
		return nil, err
	}
	plain, err := aead.Open(sealed[:0], make([]byte, aead.NonceSize()), sealed, header)
	if err != nil {
		return nil, errForeignSeal
	}
	d := &document{}
	if err := gob.NewDecoder(bytes.NewReader(plain)).Decode(d); err != nil {
		return nil, errOtherVersion // it is authentic, so only the format can differ
	}
	return d, nil
}

func sealer(secret, salt []byte) (cipher.AEAD, error) {
	key, err := hkdf.Key(sha256.New, secret, salt, sealedInfo, 32)
	if err != nil {
		return nil, fmt.Errorf("derive the key of the cache: %w", err)
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}

// check returns an error if the document is from another control database, expired or dated in the future.
func (d *document) check(origin string, maxAge time.Duration, now time.Time) error {
	switch age := now.Sub(d.Synced); {
	case d.Origin != origin:
		return errOtherOrigin
	case age < -clockSlack:
		return errFuture
	case age >= maxAge:
		return fmt.Errorf("it is %v old: want at most %v", age.Round(time.Second), maxAge)
	}
	return nil
}

// clockSlack is by how much a clock may have been set back since the file was written.
const clockSlack = time.Minute
