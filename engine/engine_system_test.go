//go:build system

package engine_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/pgtest"
)

func TestExampleRunsAsASeparateModule(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "go", "run", "-mod=readonly", ".")
	cmd.Dir, cmd.Env = "example", append(os.Environ(), "GOWORK=", "DATABASE_URL="+pgtest.DSN(t))
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), `invoiced {"order":42}`) {
		t.Fatalf("%v: %s", err, out)
	}
}
