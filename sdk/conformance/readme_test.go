//go:build system || smoke

package conformance

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

func TestFrontPageProducerAndWorker(t *testing.T) {
	t.Parallel()
	server := newServer(t)
	root, err := sdkdriver.Root()
	if err != nil {
		t.Fatal(err)
	}
	app := project{t.TempDir(), server.url, server.newKey(t, fields{})}
	page := savePythonBlocks(t, app.dir, "../../README.md")
	if !printsComment.MatchString(page) {
		t.Fatal("the README does not say what its worker prints")
	}
	// The worker runs until it is stopped, so stop it after its first line. SIGTERM must end it with status 0.
	const script = `"$0" producer.py
		coproc { exec "$0" worker.py; }
		worker=$COPROC_PID
		trap 'kill $worker' EXIT
		read -r -t 60 line <&"${COPROC[0]}"
		echo "$line"
		trap - EXIT
		kill $worker
		wait $worker`
	app.runExample(t, page, "env", "PYTHONPATH="+root+"/sdk/python", "bash", "-ec", script, root+"/scripts/python.sh")
}
