package login

import (
	"slices"
	"testing"

	"github.com/queengate/queengate/internal/credentials/keyring"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

func TestPlainTextTOTPSecretsAreReadAndEncrypted(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	const secret = "JBSWY3DPEHPK3PXP"
	pool, ctx := pgtest.New(t, migrations.Gateway), t.Context()
	// start converts as a gateway with these storage keys does, and returns what it then reads.
	start := func(keys ...string) (stored account, read string, err error) {
		s := newService(t, pool)
		var secrets [][]byte
		for _, key := range keys {
			secrets = append(secrets, []byte(key))
		}
		s.totpKeys, err = keyring.New("test", secrets...)
		must(t, err)
		must(t, (&converter{Service: s}).convert(ctx))
		stored, err = s.db.account(ctx, "a@example.com")
		must(t, err)
		read, err = s.totpSecret(stored)
		return stored, read, err
	}
	db := newStore(pool)
	must(t, db.exec(ctx, `SELECT queengate.create_operator('a@example.com')`))
	must(t, db.exec(ctx, `UPDATE queengate.users SET totp_secret = $1 WHERE email = 'a@example.com'`, secret))
	plain, err := db.account(ctx, "a@example.com")
	must(t, err)
	if read, err := newService(t, pool).totpSecret(plain); plain.TOTPSecret != secret || read != secret {
		t.Fatalf("before the conversion: stored %+v, read %q, %v", plain, read, err)
	}
	// A gateway that was killed before the upgrade has left its heartbeat.
	must(t, db.exec(ctx, `INSERT INTO queengate.running_gateways (gateway, redis) VALUES ('old', 'none')`))
	for _, keys := range [][]string{{"first"}, {"first", "second"}, {"second", "first"}, {"second"}} {
		if stored, read, err := start(keys...); stored.TOTPSecret != "" || read != secret {
			t.Fatalf("keys %v: stored %+v, read %q, %v", keys, stored, read, err)
		}
	}
	if _, read, err := start("first"); read != "" || wire.AsError(err).Code != wire.EncryptionKeyMissing {
		t.Errorf("without the key: read %q, %v", read, err)
	}
	if _, read, err := start("second"); read != secret {
		t.Errorf("with the key restored: read %q, %v", read, err)
	}
}

func TestClientSecretsMoveToTheFirstStorageKey(t *testing.T) {
	t.Parallel()
	s, ctx := newService(t, pgtest.New(t, migrations.Gateway)), t.Context()
	useKeys := func(keys ...[]byte) {
		var err error
		s.secretKeys, err = keyring.New(keyring.SSOSecrets, keys...)
		must(t, err)
	}
	first, second := []byte("first"), []byte("second")
	tenant, err := value[string](ctx, s.db, `SELECT queengate.create_tenant('acme', 'Acme')::text`)
	must(t, err)
	useKeys(first)
	must(t, s.db.exec(ctx, `SELECT queengate.set_sso_provider($1, 'issuer', 'client', $2, '{}', NULL, NULL)`, tenant, s.secretKeys.Encrypt(tenant, []byte("secret"))))
	for _, keys := range [][][]byte{{second}, {second, first}} { // a gateway without the key leaves the secret alone
		useKeys(keys...)
		must(t, (&converter{Service: s}).convert(ctx))
	}
	stored, err := value[[]byte](ctx, s.db, `SELECT client_secret FROM queengate.sso_providers`)
	must(t, err)
	useKeys(second)
	if secret, _, err := s.secretKeys.Decrypt(tenant, stored); string(secret) != "secret" {
		t.Errorf("with only the new key: read %q, %v", secret, err)
	}
}

func TestStoredAddressesKeepWorking(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	s, ctx := newService(t, pgtest.New(t, migrations.Gateway)), t.Context()
	// The stored address after conversion, and the spellings that must find it. The first is how it is stored before.
	accounts := map[string][]string{
		"kim@xn--bcher-kva.example": {"kim@bücher.example", "kim@xn--bcher-kva.example"},
		"émile@example.com":         {"Émile@example.com", "ÉMILE@example.com", "émile@example.com"},
		"Élodie@example.com":        {"Élodie@example.com"}, // would merge with the next
		"élodie@example.com":        {"élodie@example.com"},
		"a..b@example.com":          {"a..b@example.com", "A..B@example.com"}, // the parser refuses it
	}
	for _, spellings := range accounts {
		must(t, s.db.exec(ctx, `INSERT INTO queengate.users (email, is_operator) VALUES ($1, true)`, spellings[0]))
		if a, err := s.db.account(ctx, spellings[0]); err != nil || a.ID == (account{}).ID {
			t.Errorf("%s before conversion: %+v, %v", spellings[0], a, err)
		}
	}
	for range 2 {
		must(t, (&converter{Service: s}).convert(ctx))
	}
	for stored, spellings := range accounts {
		for _, typed := range spellings {
			if a, err := s.db.account(ctx, typed); err != nil || a.ID == (account{}).ID || a.Email != stored {
				t.Errorf("%s finds %+v, %v; want %s", typed, a, err, stored)
			}
		}
	}
	reported, err := value[[]string](ctx, s.db, `SELECT array_agg(email::text ORDER BY email COLLATE "C")
		FROM queengate.operations o JOIN queengate.users u ON strpos(target, u.id::text) > 0 WHERE action = 'email_conflict_found'`)
	if want := []string{"Élodie@example.com", "élodie@example.com"}; err != nil || !slices.Equal(reported, want) {
		t.Errorf("reported %v, %v; want %v once", reported, err, want)
	}
}
