//go:build deploy

package deploy

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

var (
	cache    = os.Getenv("QUEENGATE_TEST_CACHE")
	previous = os.Getenv("QUEENGATE_TEST_PREVIOUS") // the previous release's source tree, with its dist/
	// unpackaged is the same for the last release without a Debian package, whose chart runs gateways as a Deployment.
	unpackaged = os.Getenv("QUEENGATE_TEST_UNPACKAGED")
)

// machine is an empty Debian 12 with its own systemd. Its network has only a loopback interface.
type machine struct {
	root string
	init string // process id of its systemd
}

// boot starts a machine that has the package in root's home folder, and Pebble in the place of Let's Encrypt.
func boot(t *testing.T) *machine {
	t.Helper()
	if cache == "" {
		t.Fatal("run make test/deploy")
	}
	root, err := os.MkdirTemp(cache, "queengate-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		os.RemoveAll(root)
		_ = exec.Command("find", "/sys/fs/cgroup", "-depth", "-type", "d", "-path", "*/"+filepath.Base(root)+"*", "-delete").Run()
	})
	onHost(t, `cp -a --reflink=auto $CACHE/debian/. $ROOT
		cp dist/queengate_*_$(dpkg --print-architecture).deb $ROOT/root/
		cp test/deploy/testdata/{checks,pebble}.sh $ROOT/opt/`, "CACHE="+cache, "ROOT="+root)

	// The cache also appears under its own path, because conda's programs are tied to theirs.
	nspawn := exec.Command("bash", "testdata/nspawn.sh", root, "--bind-ro="+cache+":/opt/test:norbind", fmt.Sprintf("--bind-ro=%s:%[1]s:norbind", cache))
	var console bytes.Buffer
	nspawn.Stdout, nspawn.Stderr, nspawn.SysProcAttr = &console, &console, testkit.StopWithParent(syscall.SIGTERM)
	if err := nspawn.Start(); err != nil {
		t.Fatal(err)
	}
	m := &machine{root: root}
	t.Cleanup(func() {
		if t.Failed() && m.init != "" {
			journal, _ := m.command("journalctl", "--no-pager", "-n", "40", "-o", "cat").CombinedOutput()
			t.Logf("journal:\n%s", journal)
		}
		_ = nspawn.Process.Signal(syscall.SIGTERM)
		if err := nspawn.Wait(); t.Failed() {
			t.Logf("systemd-nspawn: %v\n%s", err, &console)
		}
	})
	testkit.Eventually(t, 3*time.Minute, "systemd to start", func() bool {
		children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", nspawn.Process.Pid))
		m.init = strings.TrimSpace(string(children))
		if name, _ := os.ReadFile(filepath.Join("/proc", m.init, "comm")); string(name) != "systemd\n" {
			return false
		}
		return m.command("systemctl", "is-system-running", "--wait").Run() == nil
	})
	m.run(t, "bash -e /opt/pebble.sh")
	return m
}

func (m *machine) command(args ...string) *exec.Cmd {
	cmd := exec.Command("nsenter", append([]string{"--all", "--target=" + m.init, "--wdns=/root"}, args...)...)
	cmd.Env = []string{"HOME=/root", "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND=noninteractive"}
	return cmd
}

// run runs the scripts in one shell of root, with the functions of testdata/checks.sh.
func (m *machine) run(t *testing.T, scripts ...string) string {
	t.Helper()
	return runScript(t, m.command("bash"), ". /opt/checks.sh\n"+strings.Join(scripts, "\n"))
}
