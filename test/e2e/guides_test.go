package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	shellBlock     = regexp.MustCompile("(?s)```sh\n(.*?)```")
	expectedOutput = regexp.MustCompile(`(?m)# prints: (.+)$`)
)

// guidePrelude ends a script at the first failed command or HTTP error, and names the command.
const guidePrelude = `set -Eeuo pipefail
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
curl() { command curl --no-progress-meter --fail-with-body "$@"; }
`

func TestGuides(t *testing.T) {
	t.Parallel()
	pages, err := filepath.Glob("../../docs/guides/*.md")
	if err != nil || len(pages) == 0 {
		t.Fatalf("found no guides: %v", err)
	}
	tools := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", tools, "../../cmd/queenctl").CombinedOutput(); err != nil {
		t.Fatalf("build queenctl: %v\n%s", err, out)
	}
	for _, page := range append(pages, "../../docs/operations/encryption.md", "../../docs/operations/edge.md") {
		script := guideScript(t, page)
		if script == "" {
			continue
		}
		t.Run(filepath.Base(page), func(t *testing.T) {
			t.Parallel()
			runGuide(t, script, "PATH="+tools+":"+os.Getenv("PATH"))
		})
	}
}

func TestAdminGuideRuns(t *testing.T) {
	t.Parallel()
	s := runGuide(t, guideScript(t, "../../docs/operations/tenants-and-plans.md"))
	s.asOperator(t).get("/tenants/acme").has(`{"status":"deleting"}`)
}

// guideScript joins the sh blocks of a page.
func guideScript(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	var script strings.Builder
	for _, block := range shellBlock.FindAllSubmatch(text, -1) {
		script.Write(block[1])
	}
	return script.String()
}

// runGuide runs a script against a fresh `up`. The texts of its "# prints:" comments must appear in the output, in order.
func runGuide(t *testing.T, script string, env ...string) *system {
	t.Helper()
	s, _ := startOnTestServer(t)
	c := s.proc.Credentials
	bash := exec.CommandContext(t.Context(), "bash", "-c", guidePrelude+script)
	bash.Dir = t.TempDir()
	bash.Env = append(append(os.Environ(), env...),
		"URL="+c.GatewayURL, "KEY="+c.APIKey, "OPERATOR_KEY="+c.OperatorKey,
		"QUEENCTL_URL="+c.GatewayURL, "QUEENCTL_KEY="+c.APIKey, "QUEENCTL_OPERATOR_KEY="+c.OperatorKey,
		"QUEENCTL_CONFIG="+filepath.Join(bash.Dir, "contexts.yaml"))
	out, err := bash.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	rest := string(out)
	for _, want := range expectedOutput.FindAllStringSubmatch(script, -1) {
		_, after, found := strings.Cut(rest, want[1])
		if !found {
			t.Fatalf("want %s in the remaining output:\n%s", want[1], rest)
		}
		rest = after
	}
	return s
}
