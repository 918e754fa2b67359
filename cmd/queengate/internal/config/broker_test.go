package config

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/broker/seal"
)

func TestEncryptionKeysComeFromVariablesAndFiles(t *testing.T) {
	t.Parallel()
	one, two, three := strings.Repeat("01", 31)+"ff", strings.Repeat("02", 31)+"ff", strings.Repeat("03", 31)+"ff"
	file := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(file, []byte(two+"\n"+three+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := defaults()
	_, err := settings(c).Load("broker", nil, []string{
		"QUEENGATE_BROKER_CELL_KEYS=k", "QUEEN_ENCRYPTION_KEY=" + one, "QUEENGATE_BROKER_ENCRYPTION_READ_KEYS_FILE=" + file,
	}, io.Discard, nil)
	if err != nil {
		t.Fatal(err)
	}
	ring, err := c.Broker.Keyring()
	if err != nil {
		t.Fatal(err)
	}
	first, err := seal.ParseKey(one)
	if err != nil {
		t.Fatal(err)
	}
	if id, ok := ring.Active(); !ok || id != first.ID() {
		t.Errorf("the active key is %v %v, want %v", id, ok, first)
	}
	if n := len(ring.IDs()); n != 3 {
		t.Errorf("%d keys, want 3", n)
	}
	if ring, err := defaults().Broker.Keyring(); ring != nil || err != nil {
		t.Errorf("without a key: %v %v", ring, err)
	}
}

func TestQueenJWTVariables(t *testing.T) {
	t.Parallel()
	const hunter = "hunter2-hunter2-hunter2-hunter2-hunter2"
	c := defaults()
	_, err := settings(c).Load("broker", nil, []string{
		"QUEENGATE_BROKER_TENANCY=off", "JWT_ENABLED=1", "JWT_ALGORITHM=auto", "JWT_SECRET=" + hunter, "JWT_JWKS_URL=https://login.example/keys",
		"JWT_JWKS_REFRESH_INTERVAL=600", "JWT_JWKS_TIMEOUT_MS=1500", "JWT_ISSUER=idp", "JWT_AUDIENCE=queues", "JWT_CLOCK_SKEW=5",
		"JWT_ROLES_CLAIM=job", "JWT_ROLES_ARRAY_CLAIM=groups", "JWT_ROLE_ADMIN=root", "JWT_ROLE_READ_WRITE=dev", "JWT_ROLE_READ_ONLY=eye",
		"JWT_ROLE_WRITE_ONLY=pen", "JWT_SKIP_PATHS=",
	}, io.Discard, nil)
	if err != nil {
		t.Fatal(err)
	}
	j := c.Broker.JWT
	got := fmt.Sprint(j.Enabled.Or(false), j.Algorithm, j.Secret.Reveal() == hunter, j.JWKSURL, j.JWKSRefresh, j.JWKSTimeout,
		j.Issuer, j.Audience, j.ClockSkew, j.RoleClaim, j.RolesClaim, j.Admin, j.ReadWrite, j.ReadOnly, j.WriteOnly, len(j.SkipPaths))
	want := fmt.Sprint(true, "auto", true, "https://login.example/keys", 10*time.Minute, 1500*time.Millisecond, "idp", "queues", 5*time.Second,
		"job", "groups", "root", "dev", "eye", "pen", 0)
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if text := fmt.Sprintf("%v %+v %#v", j, j, j); strings.Contains(text, hunter) {
		t.Errorf("the secret prints: %s", text)
	}
}
