//go:build system || smoke

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/internal/testkit/zsh"
)

// buildQueenctl returns a folder that has bin/queenctl, as a checkout does after make run.
func buildQueenctl(t *testing.T) string {
	t.Helper()
	checkout := t.TempDir()
	build := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s", "-o", checkout+"/bin/", "../queenctl")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return checkout
}

func TestReadmeQuickstartWorksWhenPasted(t *testing.T) {
	t.Parallel()
	readme, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	if words := len(strings.Fields(string(readme))); words > 1000 {
		t.Errorf("the README has %d words, want at most 1,000", words)
	}
	checkout := buildQueenctl(t)
	config := "QUEENCTL_CONFIG=" + filepath.Join(t.TempDir(), "new", "config.yaml")
	up := newUp(t, dataFolder(t, "a folder"), "--http", testkit.FreeAddr(t))
	up.Env = append(up.Env, config)
	stack.StartServers(t, up)
	run := func(script string) string { return zsh.Paste(t, checkout, append(os.Environ(), config), script) }
	followQuickstart(t, string(readme), run)
	followQuickstart(t, string(readme), run) // a reader may repeat it
}

// followQuickstart pastes the sh blocks of "Try it" and the commands of its table, whose output must have the texts in their rows.
func followQuickstart(t *testing.T, readme string, run func(script string) string) {
	_, section, _ := strings.Cut(readme, "\n## Try it\n")
	section, _, _ = strings.Cut(section, "\n### ")
	const separator = "next command"
	var script string
	var wanted []string
	for _, m := range regexp.MustCompile("(?ms)```sh\n(.*?)```|^\\| `(.+?)` \\| `(.+?)` \\|").FindAllStringSubmatch(section, -1) {
		if script += m[1]; m[2] != "" {
			script += "echo " + separator + "\n" + m[2] + " 2>&1 || true\n"
			wanted = append(wanted, m[3])
		}
	}
	if commands := strings.Count(script, "\n") - len(wanted); commands > 10 {
		t.Errorf("the section has %d commands, want at most ten", commands)
	}
	out := run(script)
	for i, got := range strings.Split(out, separator)[1:] {
		for want := range strings.SplitSeq(wanted[i], "`, `") {
			if !strings.Contains(got, want) {
				t.Errorf("row %d: got %q, want %q in it", i+1, got, want)
			}
		}
	}
	if !regexp.MustCompile(`(?s)403 quota_exceeded.*429 rate_limited.*403 forbidden`).MatchString(out) {
		t.Errorf("want a 403, a 429 and a refused role:\n%s", out)
	}
}
