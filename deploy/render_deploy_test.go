//go:build deploy

package deploy

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestHelmRendersTheSame compares with Helm, which also applies the schema.
func TestHelmRendersTheSame(t *testing.T) {
	t.Parallel()
	helm, err := exec.LookPath("helm")
	if err != nil {
		t.Fatal(err)
	}
	for rule, values := range map[string]string{"as it comes": "", "with everything": everything} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			file := filepath.Join(t.TempDir(), "values.yaml")
			if err := os.WriteFile(file, []byte(values), 0o600); err != nil {
				t.Fatal(err)
			}
			cmd := exec.Command(helm, "template", "cell", chart, "--kube-version", "1.30.0", "--values", file)
			var stderr bytes.Buffer
			cmd.Stderr = &stderr
			text, err := cmd.Output()
			if err != nil {
				t.Fatalf("helm template: %v\n%s", err, stderr.String())
			}
			ours, err := render(t, "cell", values)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(sorted(decode[object](t, "helm", string(text))), ours); diff != "" {
				t.Errorf("(-helm +ours):\n%s", diff)
			}
		})
	}
}
