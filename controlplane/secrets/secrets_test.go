package secrets

import (
	"encoding/base64"
	"errors"
	"testing"

	"github.com/queengate/queengate/internal/credentials/keyring"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func TestSecretsOfALostKeyStopAStartUntilTheyAreDiscarded(t *testing.T) {
	t.Parallel()
	ctx, pool := t.Context(), pgtest.New(t, migrations.Gateway)
	lost, current := []byte("the lost key"), [][]byte{[]byte("the new key")}
	exec := func(sql string, args ...any) {
		t.Helper()
		if _, err := pool.Exec(ctx, sql, args...); err != nil {
			t.Fatal(err)
		}
	}
	encrypt := func(purpose, name string) []byte {
		keys, err := keyring.New(purpose, lost)
		if err != nil {
			t.Fatal(err)
		}
		return keys.Encrypt(name, []byte("secret"))
	}
	if err := Check(ctx, pool, nil); err != nil {
		t.Fatalf("without secrets: %v", err)
	}
	exec(`SELECT queengate.create_cell('local', 'http://broker')`)
	var tenant, cluster, user string
	err := pool.QueryRow(ctx, `SELECT r ->> 'tenant_id', r ->> 'cluster_id', r ->> 'user_id'
		FROM queengate.bootstrap_tenant('acme', 'Acme', 'acme', 'free', 'local', 'ada@example.com') r`).Scan(&tenant, &cluster, &user)
	if err != nil {
		t.Fatal(err)
	}
	exec(`INSERT INTO queengate.webhooks (id, url, events, active, secret) VALUES ($1, 'https://example.com', '{}', true, $2)`,
		cluster, encrypt(keyring.Webhooks, cluster))
	exec(`UPDATE queengate.users SET totp_enabled = true, totp_encrypted = $1`, base64.StdEncoding.EncodeToString(encrypt(keyring.TOTP, user)))
	exec(`INSERT INTO queengate.sso_providers (tenant_id, issuer, client_id, client_secret, required_claims)
		VALUES ($1, 'https://example.com', 'id', $2, '{}')`, tenant, encrypt(keyring.SSOSecrets, tenant))
	exec(`INSERT INTO queengate.acme_storage (key, value) VALUES ('account', $1)`, encrypt(keyring.Certificates, "account"))

	if err := Check(ctx, pool, append(current, lost)); err != nil {
		t.Errorf("during a rotation: %v", err)
	}
	if err := Check(ctx, pool, current); !errors.Is(err, ErrNoKeyFits) {
		t.Errorf("without the key: %v", err)
	}
	remaining := 0
	for _, k := range Kinds {
		_, unreadable, err := k.Scan(ctx, pool, current)
		for _, v := range unreadable {
			err = errors.Join(err, k.Discard(ctx, pool, current, v))
		}
		read, unreadable, again := k.Scan(ctx, pool, current)
		if err = errors.Join(err, again); err != nil || len(unreadable) > 0 {
			t.Errorf("%s: %d are still unreadable: %v", k.What, len(unreadable), err)
		}
		remaining += read
	}
	if err := Check(ctx, pool, current); err != nil || remaining != 3 {
		t.Errorf("afterwards: %v, and %d values remain; want the webhook, the second factor and the provider", err, remaining)
	}
}
