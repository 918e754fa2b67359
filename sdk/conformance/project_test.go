//go:build system

package conformance

import (
	"context"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

var printsComment = regexp.MustCompile(`(?m)(?://|#) prints: (.+)$`)

// project is a folder in which programs run against one cluster.
type project struct {
	dir, url, key string
}

func (p project) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = p.dir
	cmd.Env = append(os.Environ(), "URL="+p.url, "KEY="+p.key, "NO_COLOR=1", "DENO_NO_UPDATE_CHECK=1", "DO_NOT_TRACK=1", "npm_config_update_notifier=false")
	return cmd
}

func (p project) run(t *testing.T, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*scenarioTimeout)
	defer cancel()
	out, err := p.command(ctx, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// runExample runs a program, whose output must have the texts of its source's "prints:" comments in order.
func (p project) runExample(t *testing.T, source string, args ...string) {
	t.Helper()
	rest := p.run(t, args...)
	for _, want := range printsComment.FindAllStringSubmatch(source, -1) {
		_, after, found := strings.Cut(rest, want[1])
		if !found {
			t.Fatalf("%v: want %q in the remaining output:\n%s", args, want[1], rest)
		}
		rest = after
	}
}
