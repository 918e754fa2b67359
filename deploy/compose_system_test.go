//go:build system

package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/datadir"
)

// secretsScript copies secrets.sh to a new folder, and returns the copy.
func secretsScript(t *testing.T) string {
	t.Helper()
	script := filepath.Join(t.TempDir(), "secrets.sh")
	if err := os.WriteFile(script, []byte(read(t, "compose/secrets.sh")), 0o700); err != nil {
		t.Fatal(err)
	}
	return script
}

func TestTheSecretsScriptDoesNotReplaceSecretsInUse(t *testing.T) {
	t.Parallel()
	for change, want := range map[string]string{
		"rm postgres.password":                                 "rotate postgres.password",
		"rm postgres.password; echo other > postgres.password": "rotate postgres.password",
		"rm mesh.secret":                                       "rotate mesh.secret",
		"rm cell.key":                                          "key-rotation.md",
	} {
		cmd := exec.Command("sh", "-ec", `sh "$0"; cd "${0%/*}/secrets"; `+change+`
			before=$(cat *)
			if sh "$0"; then exit 1; fi
			test "$before" = "$(cat *)"`, secretsScript(t))
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: got %v and %q, want a refusal that names %q and changes nothing", change, err, out, want)
		}
	}
}

// TestTheSecretsScriptMakesWhatComposeWants runs it twice: the second time it changes nothing.
func TestTheSecretsScriptMakesWhatComposeWants(t *testing.T) {
	t.Parallel()
	script := secretsScript(t)
	dir := filepath.Dir(script)
	made := map[string]string{}
	for range 2 {
		if out, err := exec.Command("sh", script).CombinedOutput(); err != nil {
			t.Fatalf("secrets.sh: %v\n%s", err, out)
		}
		for name, s := range compose(t).Secrets {
			text := read(t, filepath.Join(dir, s.File))
			if made[name] != "" && made[name] != text {
				t.Errorf("the second run changed %s", name)
			}
			made[name] = text
		}
	}
	key, err := datadir.ParseCellKey([]byte(made["cell.key"]))
	if err != nil {
		t.Fatal(err)
	}
	public, err := datadir.ParseCellPublicKey([]byte(made["cell.pub"]))
	if err != nil || !public.Equal(key.Public()) {
		t.Errorf("the public key is not that of the private one: %v", err)
	}
	if !strings.Contains(made["postgres.dsn"], strings.TrimSpace(made["postgres.password"])+"@postgres:5432/") {
		t.Error("the address of PostgreSQL does not carry its password")
	}
	if len(strings.TrimSpace(made["mesh.secret"])) != 64 {
		t.Errorf("the secret of the mesh has %d characters, want 64", len(strings.TrimSpace(made["mesh.secret"])))
	}
	if out, err := exec.Command("git", "check-ignore", "-q", "compose/secrets/cell.key").CombinedOutput(); err != nil {
		t.Errorf("a made key could be committed: %v %s", err, out)
	}
}
