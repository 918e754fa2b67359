//go:build system

package e2e

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

var (
	shellBlock     = regexp.MustCompile("(?s)```sh\n(.*?)```")
	expectedOutput = regexp.MustCompile(`(?m)# prints: (.+)$`)
	// shownResponse is a json block that directly follows another block, as its output.
	shownResponse = regexp.MustCompile("(?s)```\n\n```json\n(.*?)```")
	memberName    = regexp.MustCompile(`"(\w+)":`)
	// goProgram is a go block that is a whole command. Its first comment names it.
	goProgram = regexp.MustCompile("(?s)```go\n(// Command (\\w+) .*?)```")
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
	for _, page := range []string{
		"reference/queue-options.md", "operations/encryption.md", "operations/edge.md",
		"operations/activity.md", "operations/billing.md", "operations/plan-preview.md",
	} {
		pages = append(pages, "../../docs/"+page)
	}
	for _, page := range pages {
		script := guideScript(t, page)
		if script == "" {
			continue
		}
		t.Run(filepath.Base(page), func(t *testing.T) {
			t.Parallel()
			text := readPage(t, page)
			env := []string{"PATH=" + buildPrograms(t, text) + ":" + tools + ":" + os.Getenv("PATH")}
			if strings.Contains(script, "$DATABASE_URL") { // the application's own database
				env = append(env, "DATABASE_URL="+pgtest.DSN(t))
			}
			_, out := runGuide(t, script, env...)
			checkShownResponses(t, text, out)
		})
	}
}

func TestAdminGuideRuns(t *testing.T) {
	t.Parallel()
	s, _ := runGuide(t, guideScript(t, "../../docs/operations/tenants-and-plans.md"))
	s.asOperator(t).get("/tenants/acme").has(`{"status":"deleting"}`)
}

func readPage(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// guideScript joins the sh blocks of a page.
func guideScript(t *testing.T, page string) string {
	t.Helper()
	var script strings.Builder
	for _, block := range shellBlock.FindAllStringSubmatch(readPage(t, page), -1) {
		script.WriteString(block[1])
	}
	return script.String()
}

// buildPrograms compiles the Go commands that a page lists, and returns the folder that holds them.
func buildPrograms(t *testing.T, text string) string {
	t.Helper()
	dir := t.TempDir()
	for _, m := range goProgram.FindAllStringSubmatch(text, -1) {
		program := filepath.Join(dir, m[2])
		if err := os.WriteFile(program+".go", []byte(m[1]), 0o600); err != nil {
			t.Fatal(err)
		}
		if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", program, program+".go").CombinedOutput(); err != nil {
			t.Fatalf("build %s: %v\n%s", m[2], err, out)
		}
	}
	return dir
}

// checkShownResponses requires that the responses that a page shows are JSON, and that the real output has all their members.
// Values are not compared, because ids and times differ in every run.
func checkShownResponses(t *testing.T, text, out string) {
	t.Helper()
	for _, shown := range shownResponse.FindAllStringSubmatch(text, -1) {
		if !json.Valid([]byte(shown[1])) {
			t.Errorf("the page shows invalid JSON:\n%s", shown[1])
		}
		for _, name := range memberName.FindAllString(shown[1], -1) {
			if !strings.Contains(out, name) {
				t.Errorf("the page shows the member %s, which no response has:\n%s", name, out)
			}
		}
	}
}

// runGuide runs a script against a fresh `up` and returns its output, in which the texts of its "# prints:" comments must
// appear in order.
func runGuide(t *testing.T, script string, env ...string) (*system, string) {
	t.Helper()
	options := stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}}
	if strings.Contains(script, "/payment-tokens/") { // the settings that the billing guide shows
		options.Env = []string{"QUEENGATE_LOGIN_PUBLIC_URL=https://queues.example.com", "QUEENGATE_LOGIN_PAYMENT_URL=https://pay.example.com/start"}
	}
	s := start(t, options)
	c, helpers := s.proc.Credentials, guideScript(t, "../../docs/operations/README.md")
	bash := exec.CommandContext(t.Context(), "bash", "-c", guidePrelude+helpers+script)
	bash.Dir = t.TempDir()
	bash.Env = append(append(os.Environ(), env...),
		"URL="+c.GatewayURL, "KAFKA="+c.KafkaAddr, "KEY="+c.APIKey, "OPERATOR_KEY="+c.OperatorKey,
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
	return s, string(out)
}
