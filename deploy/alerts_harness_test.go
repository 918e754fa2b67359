//go:build system || long

package deploy

import (
	"fmt"
	"os/exec"
	"testing"
)

func promtool(t *testing.T, file string) error {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "promtool", "test", "rules", file).CombinedOutput(); err != nil {
		return fmt.Errorf("promtool: %w\n%s", err, out)
	}
	return nil
}
