//go:build system

package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestSystemdTakesTheUnits(t *testing.T) {
	t.Parallel()
	analyze, err := exec.LookPath("systemd-analyze")
	if err != nil {
		t.Fatal(err)
	}
	names, err := filepath.Glob("systemd/*.service")
	if err != nil || len(names) != 3 {
		t.Fatalf("units: %v, %v", names, err)
	}
	dir := t.TempDir()
	for _, name := range names {
		// It wants the program to be there, and an instance to look at.
		text := strings.ReplaceAll(read(t, name), "ExecStart=queengate", "ExecStart="+stack.Binary(t))
		copied := filepath.Join(dir, strings.Replace(filepath.Base(name), "@.", "@1.", 1))
		if err := os.WriteFile(copied, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := exec.Command(analyze, "verify", "--man=no", copied).CombinedOutput()
		// What it says of units of the machine is not about ours.
		ours := regexp.MustCompile(`(?m)^.*queengate.*$`).FindAllString(string(out), -1)
		if err != nil || len(ours) > 0 {
			t.Errorf("%s: %v\n%s", name, err, out)
		}
	}
}
