package pgtest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/migrations"
)

func TestAKilledTestProcessLeavesNoSharedServer(t *testing.T) {
	const child = "QUEENGATE_TEST_KILL"
	if os.Getenv(child) != "" {
		var pidFile string
		if err := New(t, migrations.Broker).QueryRow(t.Context(), "SELECT pg_read_file('postmaster.pid')").Scan(&pidFile); err != nil {
			t.Fatal(err)
		}
		fmt.Println(pidFile)
		t.Fatal(syscall.Kill(os.Getpid(), syscall.SIGKILL))
	}
	t.Parallel()
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), child+"=1", Env+"=")
	out, exit := cmd.Output()
	var pid int
	var dir string
	if _, err := fmt.Sscan(string(out), &pid, &dir); err != nil || !strings.Contains(fmt.Sprint(exit), "killed") {
		t.Fatalf("got %q and %v, want the server's pid file and a kill", out, exit)
	}
	testkit.Eventually(t, testkit.Patience, "the server and its folder to disappear", func() bool {
		_, err := os.Stat(dir)
		return errors.Is(err, fs.ErrNotExist) && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH)
	})
}
