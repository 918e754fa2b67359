//go:build system && long

package conformance

import (
	"regexp"
	"testing"
)

// TestInstallQueenctlFromSource builds queenctl from the gateway's archive, with modules from Go's cache.
func TestInstallQueenctlFromSource(t *testing.T) {
	t.Parallel()
	server := newServer(t)
	app := project{t.TempDir(), server.url, server.key}
	script := shellLine(t, "./cmd/queenctl", installGuide) + `export QUEENCTL_URL=$URL QUEENCTL_KEY=$KEY
		./queenctl push orders '{"id": 1}'
		./queenctl queues list   # prints: orders`
	app.runExample(t, script, "env", "GOPROXY=off", "no_proxy=*", "TMPDIR="+app.dir, "bash", "-ec", script)

	archive := app.run(t, "sh", "-c", `curl -fsS --noproxy '*' "$URL/sdk/" | jq -r .go`)
	want := regexp.MustCompile(`^queengate-go-(.+)-(\w+)\.tar\.gz`).ReplaceAllString(archive, "queenctl version $1+h$2")
	if got := app.run(t, "./queenctl", "version"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
