//go:build deploy

// Package deploy runs the manual's commands as written, on Debian machines under systemd-nspawn, in containers and against a
// Kubernetes API server. `make test/deploy` prepares and runs it.
package deploy

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

const repository = "../../"

var (
	heading        = regexp.MustCompile(`^(#+) (.+)`)
	expectedOutput = regexp.MustCompile(`(?m)# prints: (.+)$`)
)

// prelude ends a script at the first failed command, and names the command.
const prelude = `set -Eeuo pipefail
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
`

// blocks returns the sh blocks below a heading of a page in docs/operations, subsections included.
func blocks(t *testing.T, page, section string) []string {
	t.Helper()
	return blocksOf(t, read(t, repository+"docs/operations/"+page), section, "sh")
}

func blocksOf(t *testing.T, text, section, language string) (found []string) {
	t.Helper()
	var depth int    // of the wanted heading, while inside its section
	var fence string // the line that opened the current block
	for line := range strings.Lines(text) {
		wanted := depth > 0 && fence == "```"+language+"\n"
		switch m := heading.FindStringSubmatch(line); {
		case fence != "" && line == "```\n":
			fence = ""
		case wanted:
			found[len(found)-1] += line
		case fence != "":
		case strings.HasPrefix(line, "```"):
			if fence = line; depth > 0 && fence == "```"+language+"\n" {
				found = append(found, "")
			}
		case m != nil && m[2] == section:
			depth = len(m[1])
		case m != nil && len(m[1]) <= depth:
			depth = 0
		}
	}
	if len(found) == 0 {
		t.Fatalf("no %s block below the heading %q", language, section)
	}
	return found
}

// commands joins the blocks of a section into one script.
func commands(t *testing.T, page, section string) string {
	t.Helper()
	return strings.Join(blocks(t, page, section), "")
}

// runScript runs a script in a shell that is given as a command line. The texts of its "# prints:" comments must appear in
// the output, in order.
func runScript(t *testing.T, shell *exec.Cmd, script string) string {
	t.Helper()
	shell.Args = append(shell.Args, "-c", prelude+script)
	out, err := shell.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n--- script\n%s\n--- output\n%s", err, script, out[max(0, len(out)-4000):])
	}
	rest := string(out)
	for _, want := range expectedOutput.FindAllStringSubmatch(script, -1) {
		_, after, found := strings.Cut(rest, want[1])
		if !found {
			t.Fatalf("want %s in the remaining output:\n%s", want[1], rest)
		}
		rest = after
	}
	return string(out)
}

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// onHost runs a script on this machine, at the root of the repository.
func onHost(t *testing.T, script string, env ...string) string {
	t.Helper()
	shell := exec.Command("bash")
	shell.Dir, shell.Env = repository, append(os.Environ(), env...)
	return runScript(t, shell, script)
}

func TestTheFirstServerTakesAtMostTenCommands(t *testing.T) {
	t.Parallel()
	script := strings.ReplaceAll(commands(t, "first-server.md", "Your first server"), "\\\n", "")
	// Chaining commands on one line does not make them fewer.
	count := len(regexp.MustCompile(`\n|;|&&|\|\|?`).FindAllString(script, -1))
	if count > 10 || strings.Contains(read(t, repository+"docs/operations/first-server.md"), "```shell") {
		t.Errorf("%d commands, or some that are not run:\n%s", count, script)
	}
	t.Logf("%d commands", count)
}
