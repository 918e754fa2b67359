//go:build long

package e2e

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// The commands get only --data, as the manual describes for `up`.
func TestExportAndImportAsCommands(t *testing.T) {
	t.Parallel()
	s := startTwoCells(t)
	s.exec(t, "UPDATE queengate.cells SET class = 'dedicated', capacity_msgs_per_sec = 1e9") // as the plan of newMovable
	command := func(args ...string) *exec.Cmd {
		cmd := exec.Command(stack.Binary(t), append(args, "--data", s.dir)...)
		cmd.Env = launch.Environ()
		return cmd
	}
	c := s.newMovable(t)
	c.api.want(200, "POST /api/v1/configure", m{"queue": "bulk", "options": m{"encryptionEnabled": true}}) // incompressible
	for i := range 30 {
		c.push(t, m{"items": []m{{"queue": "bulk", "partition": fmt.Sprint(i, strings.Repeat("p", 400)), "payload": strings.Repeat("x", 3000)}}})
	}
	c.push(t, items("other", "p", "o", 1))
	if out, err := command("reconcile").CombinedOutput(); err != nil {
		t.Errorf("reconcile: %v: %s", err, out)
	}

	dir := t.TempDir()
	files := func() []string {
		found, _ := filepath.Glob(dir + "/*") // the pattern is valid
		return found
	}
	slow := command("export", "--cluster", c.slug, "--file", filepath.Join(dir, "slow.qgx"), "--rate", "1KiB", "--max-pause", "2m")
	// If the tests run under nohup, the command would inherit an ignored SIGHUP. It does not inherit a handler.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	noError(t, slow.Start())
	signal.Stop(hangups)
	testkit.Eventually(t, time.Minute, "the partial file", func() bool { return len(files()) > 0 })
	noError(t, slow.Process.Signal(syscall.SIGHUP))
	if err := slow.Wait(); slow.ProcessState.ExitCode() != 1 || len(files()) > 0 {
		t.Errorf("after SIGHUP the export ends with %v and leaves %v", err, files())
	}

	var file, report bytes.Buffer
	rows, retained := c.rows("local"), c.retained("local")
	export := command("export", "--cluster", c.slug, "--file", "-", "--max-pause", "2m")
	export.Dir, export.Stdout, export.Stderr = dir, &file, &report
	if err := export.Run(); err != nil || len(files()) > 0 || !strings.Contains(report.String(), "exported cluster") {
		t.Fatalf("export to standard output: %v, files %v: %s", err, files(), &report)
	}
	c.operator.want(202, "DELETE /clusters/"+c.slug, nil)
	c.operator.awaitStatus(404, "GET /clusters/"+c.slug)

	// The cell accepts less than a chunk of the file, and the plan less than its data.
	c.operator.want(200, "PATCH /cells/second", m{"status": "dead"}) // so that another cell may use its database
	url, _ := s.startBroker(t, "small", s.dsn["second"], movePayloadKey, "QUEENGATE_BROKER_MAX_BODY_BYTES=12000")
	c.operator.want(201, "POST /cells", m{"slug": "small", "base_url": url, "class": "dedicated"})
	s.exec(t, "UPDATE queengate.plans SET max_queues = 1, max_retained_bytes = 10000 WHERE code = 'dedicated-s'")
	load := command("import", "--plan", "dedicated-s", "--file", "-", "--tenant", "demo", "--cell", "small")
	load.Stdin = &file
	out, _ := load.CombinedOutput()
	reply{status: load.ProcessState.ExitCode(), body: out}.shows(t, 0, "imported cluster "+c.slug, "warning: another tenant had the slug",
		"max_queues is 1, but the cluster has 2 queues", fmt.Sprintf("max_retained_bytes is 10000, but the cluster has %d bytes", retained))
	c.wantRows("second", rows, retained)
}
