//go:build system

package e2e

import (
	"encoding/json"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/internal/testkit/zsh"
)

var (
	shellBlock     = regexp.MustCompile("(?s)```sh\n(.*?)```")
	expectedOutput = regexp.MustCompile(`(?m)# prints: (.+)$`)
	// shownResponse is a json block that directly follows another block, as its output.
	shownResponse = regexp.MustCompile("(?s)```\n\n```json\n(.*?)```")
	memberName    = regexp.MustCompile(`"(\w+)":`)
	// keyPlaceholder is a key that the reader creates in the dashboard, with the scopes that the comment names.
	keyPlaceholder = regexp.MustCompile(`(?m)your-key +# scopes: (.+)$`)
	// referenceLink leads from an index to a reference page.
	referenceLink = regexp.MustCompile(`\]\(\.\./(reference/[\w-]+\.md)\)`)
)

// guidePrelude ends a script at the first failed command or HTTP error, and names the command.
const guidePrelude = `set -Eeuo pipefail
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
` + strictCurl

const strictCurl = `curl() { command curl --no-progress-meter --fail-with-body "$@"; }` + "\n"

const (
	manualRoot = "../../docs/"
	adminGuide = "operations/tenants-and-plans.md"
)

// operatorPages are run with the operator key. test/deploy runs the pages that install or restart a server.
var operatorPages = []string{
	"operations/configuration-in-git.md",
	"operations/sizing.md", "operations/billing.md", "operations/edge.md", "operations/encryption.md", "operations/plan-preview.md",
	adminGuide, "operations/webhooks.md",
}

// tenantPages returns the guides, and the reference pages that their index lists.
func tenantPages(t *testing.T) []string {
	t.Helper()
	pages, err := fs.Glob(os.DirFS(manualRoot), "guides/*.md")
	if err != nil || len(pages) == 0 {
		t.Fatalf("found no guides: %v", err)
	}
	for _, link := range referenceLink.FindAllStringSubmatch(readPage(t, "guides/README.md"), -1) {
		if !slices.Contains(pages, link[1]) {
			pages = append(pages, link[1])
		}
	}
	return slices.DeleteFunc(pages, func(page string) bool { return slices.Contains(operatorPages, page) })
}

// TestGuides runs the tenants' pages in zsh and the operators' in bash. The long group swaps the shells.
func TestGuides(t *testing.T) {
	t.Parallel()
	testPages(t, pasteIntoZsh, runInBash)
}

// pathWithQueenctl builds queenctl, and returns the variable PATH with its folder.
func pathWithQueenctl(t *testing.T) string {
	t.Helper()
	tools := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", tools, "../../cmd/queenctl").CombinedOutput(); err != nil {
		t.Fatalf("build queenctl: %v\n%s", err, out)
	}
	return "PATH=" + tools + ":" + os.Getenv("PATH")
}

func testPages(t *testing.T, tenantShell, operatorShell guideShell) {
	t.Helper()
	path := pathWithQueenctl(t)
	for _, page := range append(tenantPages(t), operatorPages...) {
		script := guideScript(t, page)
		if script == "" {
			continue
		}
		name, reader, shell := filepath.Base(page), tenantReader, tenantShell
		if slices.Contains(operatorPages, page) {
			name, reader, shell = "operator-"+name, operatorReader, operatorShell
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, out := runGuide(t, shell, reader, script, path)
			checkShownResponses(t, readPage(t, page), out)
			if page == adminGuide {
				s.asOperator(t).get("/tenants/northwind").has(`{"status":"deleting"}`)
			}
		})
	}
}

// A guideShell runs a script and returns its output. A failed command fails the test.
type guideShell func(t *testing.T, dir string, env []string, script string) string

func runInBash(t *testing.T, dir string, env []string, script string) string {
	t.Helper()
	bash := exec.CommandContext(t.Context(), "bash", "-c", guidePrelude+script)
	bash.Dir, bash.Env = dir, env
	out, err := bash.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return string(out)
}

// pasteIntoZsh runs the text that the manual's Copy buttons produce.
func pasteIntoZsh(t *testing.T, dir string, env []string, script string) string {
	t.Helper()
	const program = `import { withoutComments } from '../../dashboard/web/manual/browser/shell-comments.js';
		process.stdout.write(withoutComments(process.argv[1]));`
	node := exec.CommandContext(t.Context(), "node", "--input-type=module", "-e", program, script)
	node.Stderr = t.Output()
	copied, err := node.Output()
	if err != nil {
		t.Fatal(err)
	}
	return zsh.Paste(t, dir, env, strictCurl+string(copied))
}

// A guideReader gives a script the credentials and helpers of its audience. It returns the script to run and its variables.
type guideReader func(t *testing.T, s *system, script string) (string, []string)

func operatorReader(t *testing.T, s *system, script string) (string, []string) {
	t.Helper()
	operatorKey := s.proc.Credentials.OperatorKey
	return guideScript(t, "operations/README.md") + script, []string{"OPERATOR_KEY=" + operatorKey, "QUEENCTL_OPERATOR_KEY=" + operatorKey}
}

// tenantReader has the login of a cluster's admin, and the API keys that this admin can create.
func tenantReader(t *testing.T, s *system, script string) (string, []string) {
	t.Helper()
	c, operator := s.proc.Credentials, s.asOperator(t)
	env := []string{"CLUSTER=" + c.Cluster}
	if strings.Contains(script, "$KAFKA") { // stands in for a public certificate authority
		env = append(env, "SSL_CERT_FILE="+c.CAFile)
	}
	callsConsole := callsCommand(script, "console")
	if !callsConsole && !keyPlaceholder.MatchString(script) {
		return script, env
	}
	if strings.Contains(script, "console PUT /plan ") { // the offer that the billing guide supposes
		operator.want(200, "PATCH /plans/free", m{"self_service": true})
		operator.want(201, "POST /plans", m{"code": "team", "self_service": true, "price": m{"currency": "EUR", "monthly_fee": "49.00"}})
		operator.want(200, "PATCH /clusters/"+c.Cluster, m{"plan": "free", "overrides": m{}})
	}
	email, admin := operator.newMember(c.Cluster, "admin")
	script = keyPlaceholder.ReplaceAllStringFunc(script, func(placeholder string) string {
		scopes := strings.Split(keyPlaceholder.FindStringSubmatch(placeholder)[1], ", ")
		return admin.want(201, "POST /api/console/keys", m{"name": "reader", "scopes": scopes}).text("key")
	})
	if login := shellBlock.FindStringSubmatch(readPage(t, "reference/console-api.md"))[1]; callsConsole && !strings.HasPrefix(script, login) {
		script = login + script
	}
	return script, append(env, "EMAIL="+email, "PASSWORD="+memberPassword)
}

// callsCommand reports whether a script has the name as a word of its own, outside comments.
func callsCommand(script, name string) bool {
	return regexp.MustCompile(`(?m)^([^#\n]*[\s(|;&])?` + name + `([\s)|;&]|$)`).MatchString(script)
}

func readPage(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile(manualRoot + page)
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
func runGuide(t *testing.T, shell guideShell, reader guideReader, script string, env ...string) (*system, string) {
	t.Helper()
	options := stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}}
	if strings.Contains(script, "/payment-tokens/") { // the settings that the billing guide shows
		options.Env = []string{"QUEENGATE_LOGIN_PUBLIC_URL=https://queues.example.com", "QUEENGATE_LOGIN_PAYMENT_URL=https://pay.example.com/start"}
	}
	s := start(t, options)
	c := s.proc.Credentials
	script, credentials := reader(t, s, script)
	dir := t.TempDir()
	inherited := slices.DeleteFunc(os.Environ(), func(variable string) bool {
		return strings.HasPrefix(variable, "OPERATOR_KEY=") || strings.HasPrefix(variable, "QUEENCTL_")
	})
	env = slices.Concat(inherited, env, credentials, []string{
		"URL=" + c.GatewayURL, "KAFKA=" + c.KafkaAddr, "KEY=" + c.APIKey, "TMPDIR=" + dir,
		"QUEENCTL_URL=" + c.GatewayURL, "QUEENCTL_KEY=" + c.APIKey, "QUEENCTL_CONFIG=" + filepath.Join(dir, "contexts.yaml"),
	})
	out := shell(t, dir, env, script)
	rest := out
	for _, want := range expectedOutput.FindAllStringSubmatch(script, -1) {
		_, after, found := strings.Cut(rest, want[1])
		if !found {
			t.Fatalf("want %s in the remaining output:\n%s", want[1], rest)
		}
		rest = after
	}
	return s, out
}
