package login

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"golang.org/x/crypto/argon2"
	"golang.org/x/crypto/bcrypt"
	"golang.org/x/sync/semaphore"
	"golang.org/x/text/unicode/norm"

	"github.com/queengate/queengate/wire"
)

const (
	minPasswordLength = 12 // characters
	maxPasswordBytes  = 1024
	maxHashQueue      = 64
	maxHashMemory     = 256 << 10 // KiB, for hashes that were stored with other parameters
	maxHashPasses     = 16
)

// argonParams are the cost parameters of an argon2id hash.
type argonParams struct {
	memory, passes uint32 // memory in KiB
	threads        uint8
}

const argonFormat = "$argon2id$v=19$m=%d,t=%d,p=%d$"

var currentParams = argonParams{memory: 19 << 10, passes: 2, threads: 1}

func (p argonParams) prefix() string { return fmt.Sprintf(argonFormat, p.memory, p.passes, p.threads) }

// hash returns a hash of size bytes in the PHC string format.
func (p argonParams) hash(password string, salt []byte, size int) string {
	key := argon2.IDKey([]byte(password), salt, p.passes, p.memory, p.threads, uint32(size))
	return p.prefix() + base64.RawStdEncoding.EncodeToString(salt) + "$" + base64.RawStdEncoding.EncodeToString(key)
}

// Hash returns the argon2id hash of a password in Unicode form NFC. It uses 19 MiB and checks no rules; servers call
// Service.HashPassword.
func Hash(password string) string {
	return currentParams.hash(norm.NFC.String(password), []byte(rand.Text()), 32)
}

// PasswordMatches checks a password against an argon2id or bcrypt hash. A failure always computes hashes of both kinds,
// so its duration reveals neither whether the account exists nor which kind it has.
func PasswordMatches(hash, password string) bool {
	// Earlier releases hashed the password as it was typed.
	forms := slices.Compact([]string{norm.NFC.String(password), password, norm.NFD.String(password)})
	return slices.ContainsFunc(forms, func(form string) bool { return argonMatches(hash, form) || bcryptMatches(hash, form) })
}

func argonMatches(hash, password string) bool {
	var p argonParams
	var rest string
	_, err := fmt.Sscanf(hash, argonFormat+"%s", &p.memory, &p.passes, &p.threads, &rest)
	encodedSalt, key, _ := strings.Cut(rest, "$")
	salt, badSalt := base64.RawStdEncoding.DecodeString(encodedSalt)
	size := base64.RawStdEncoding.DecodedLen(len(key))
	if err != nil || badSalt != nil || size < 16 || p.memory > maxHashMemory || p.passes < 1 || p.passes > maxHashPasses || p.threads < 1 {
		Hash(password)
		return false
	}
	return subtle.ConstantTimeCompare([]byte(p.hash(password, salt, size)), []byte(hash)) == 1
}

func bcryptMatches(hash, password string) bool {
	const maxBytes = 72 // bcrypt would ignore the rest
	if _, err := bcrypt.Cost([]byte(hash)); err != nil || len(password) > maxBytes {
		_, _ = bcrypt.GenerateFromPassword(nil, bcrypt.DefaultCost) // only the time matters
		return false
	}
	return bcrypt.CompareHashAndPassword([]byte(hash), []byte(password)) == nil
}

// CheckPassword returns a *wire.Error naming field if the password cannot be used as a new one.
func CheckPassword(field, password string) error {
	switch {
	case !utf8.ValidString(password) || strings.ContainsAny(password, "\r\n"):
		return badField(field, "must be one line of UTF-8 text")
	case utf8.RuneCountInString(norm.NFC.String(password)) < minPasswordLength:
		return badField(field, "must have at least %d characters", minPasswordLength)
	case len(password) > maxPasswordBytes:
		return badField(field, "must have at most %d bytes", maxPasswordBytes)
	}
	return nil
}

// hasher bounds the processors and memory that password hashing can take from the data path.
type hasher struct {
	slots  *semaphore.Weighted
	queued atomic.Int32
}

func newHasher() *hasher {
	return &hasher{slots: semaphore.NewWeighted(int64(min(4, max(1, runtime.GOMAXPROCS(0)/2))))}
}

func (h *hasher) do(ctx context.Context, f func() error) error {
	defer h.queued.Add(-1)
	if h.queued.Add(1) > maxHashQueue || h.slots.Acquire(ctx, 1) != nil {
		return wire.Errorf(wire.GatewayOverloaded, "too many logins at once; try again")
	}
	defer h.slots.Release(1)
	return f()
}

// HashPassword checks a new password and hashes it, waiting for its turn. Errors are *wire.Error.
func (s *Service) HashPassword(ctx context.Context, password string) (hash string, err error) {
	if err := CheckPassword("password", password); err != nil {
		return "", err
	}
	err = s.hasher.do(ctx, func() error {
		hash = Hash(password)
		return nil
	})
	return hash, err
}
