// Package secrets checks the encrypted values in the control database against a gateway's storage keys, and discards those
// whose key is lost.
package secrets

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/credentials/keyring"
	"github.com/queengate/queengate/internal/pg"
)

// Kind is a kind of encrypted value.
type Kind struct {
	What    string
	purpose string
	query   string // returns each value after the name that it is bound to

	// discard gets the name and the value. With replace it also gets a random secret to put in the value's place: deleting the
	// row would turn off a second factor or a required provider.
	discard string
	replace bool
}

// Kinds lists all kinds.
var Kinds = []Kind{
	{
		What: "webhook secrets", purpose: keyring.Webhooks, query: `SELECT id::text, secret FROM queengate.webhooks`,
		discard: `UPDATE queengate.webhooks SET secret = $3 WHERE id = $1::text::uuid AND secret = $2`, replace: true,
	},
	{
		What: "TOTP secrets", purpose: keyring.TOTP,
		query: `SELECT id::text, decode(totp_encrypted, 'base64') FROM queengate.users WHERE totp_encrypted <> ''`,
		discard: `UPDATE queengate.users SET totp_encrypted = translate(encode($3, 'base64'), E'\n', '')
			WHERE id = $1::text::uuid AND decode(totp_encrypted, 'base64') = $2`, replace: true,
	},
	{
		What: "single sign-on secrets", purpose: keyring.SSOSecrets, query: `SELECT tenant_id::text, client_secret FROM queengate.sso_providers`,
		discard: `UPDATE queengate.sso_providers SET client_secret = $3 WHERE tenant_id = $1::text::uuid AND client_secret = $2`, replace: true,
	},
	{
		What: "schedule payloads", purpose: keyring.Schedules, query: `SELECT cluster_id || '/' || name, payload FROM queengate.schedules`,
		discard: `DELETE FROM queengate.schedules WHERE cluster_id = left($1, 36)::uuid AND name = substr($1, 38) AND payload = $2`,
	},
	{
		What: "certificates and ACME records", purpose: keyring.Certificates,
		query: `SELECT key, value FROM queengate.acme_storage UNION ALL SELECT name, bundle FROM queengate.certificates WHERE bundle IS NOT NULL`,
		discard: `WITH records AS (DELETE FROM queengate.acme_storage WHERE key = $1 AND value = $2)
			DELETE FROM queengate.certificates WHERE name = $1 AND bundle = $2`,
	},
}

// Value is a stored secret.
type Value struct {
	Name      string
	encrypted []byte
}

// Scan returns the number of values, and those that no key decrypts.
func (k Kind) Scan(ctx context.Context, control *pgxpool.Pool, storageKeys [][]byte) (read int, unreadable []Value, err error) {
	return k.scan(ctx, control, storageKeys, k.query)
}

func (k Kind) scan(ctx context.Context, control *pgxpool.Pool, storageKeys [][]byte, query string,
) (read int, unreadable []Value, err error) {
	var keys keyring.Ring
	if len(storageKeys) > 0 {
		if keys, err = keyring.New(k.purpose, storageKeys...); err != nil {
			return 0, nil, err
		}
	}
	var v Value
	rows, _ := pg.Wrap(control).Query(ctx, query) // ForEachRow reports the error
	_, err = pgx.ForEachRow(rows, []any{&v.Name, &v.encrypted}, func() error {
		read++
		if _, _, err := keys.Decrypt(v.Name, v.encrypted); err != nil {
			unreadable = append(unreadable, v)
		}
		return nil
	})
	return read, unreadable, err
}

// ErrNoKeyFits means that Check could decrypt none of the values of a kind.
var ErrNoKeyFits = errors.New("no key decrypts the stored")

// sampleSize is the number of values of each kind that Check reads.
const sampleSize = 100

// Check fails if the keys decrypt none of a sample of some kind. It leaves out certificates, which only a gateway with ACME
// re-encrypts, and which that gateway checks itself.
func Check(ctx context.Context, control *pgxpool.Pool, storageKeys [][]byte) error {
	for _, k := range Kinds {
		if k.purpose == keyring.Certificates {
			continue
		}
		read, unreadable, err := k.scan(ctx, control, storageKeys, fmt.Sprintf("%s LIMIT %d", k.query, sampleSize))
		if err != nil {
			return fmt.Errorf("read %s: %w", k.What, err)
		}
		if read > 0 && len(unreadable) == read {
			return fmt.Errorf("%w %s", ErrNoKeyFits, k.What)
		}
	}
	return nil
}

// Discard deletes a value that Scan has returned, or replaces it with a random secret. It skips one that has changed since.
func (k Kind) Discard(ctx context.Context, control *pgxpool.Pool, storageKeys [][]byte, v Value) error {
	args := []any{v.Name, v.encrypted}
	if k.replace {
		keys, err := keyring.New(k.purpose, storageKeys...)
		if err != nil {
			return err
		}
		args = append(args, keys.Encrypt(v.Name, []byte(rand.Text())))
	}
	_, err := pg.Wrap(control).Exec(ctx, k.discard, args...)
	return err
}
