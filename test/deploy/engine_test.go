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

// These are source trees, with their static programs in bin/stage.
var (
	previousStatic = os.Getenv("QUEENGATE_TEST_PREVIOUS_STATIC")
	keylessStatic  = os.Getenv("QUEENGATE_TEST_KEYLESS_STATIC") // the last release whose Compose stack has no storage key
)

// engine runs containers: this machine's Docker, or a podman of one test. Tests that use Docker share its ports, so they
// run one at a time.
type engine struct {
	dir   string // $WORK in scripts, which start in $WORK/checkout
	env   []string
	enter []string // the command that enters podman's namespaces
}

// startEngine returns the engine that scripts/deploytest.sh has chosen.
func startEngine(t *testing.T) *engine {
	t.Helper()
	if os.Getenv("QUEENGATE_TEST_ENGINE") != "docker" {
		return startPodman(t)
	}
	e := newEngine(t)
	t.Cleanup(func() { e.cleanUp(t, "remove_stack") })
	return e
}

func newEngine(t *testing.T) *engine {
	t.Helper()
	if cache == "" {
		t.Fatal("run make test/deploy")
	}
	dir, err := os.MkdirTemp(cache, "queengate-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	source, err := filepath.Abs(repository)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(dir+"/checkout", 0o755); err != nil {
		t.Fatal(err)
	}
	// A project name of its own keeps the test away from a real installation's containers and volumes.
	return &engine{dir: dir, env: append(os.Environ(), "WORK="+dir, "SOURCE="+source,
		"COMPOSE_PROJECT_NAME="+filepath.Base(dir), "COMPOSE_PROGRESS=plain")}
}

// startPodman starts podman in new namespaces, with stand-ins for the base images and for the docker command.
func startPodman(t *testing.T) *engine {
	t.Helper()
	t.Parallel()
	e := newEngine(t)
	shim, err := filepath.Abs("testdata/podman")
	if err != nil {
		t.Fatal(err)
	}
	e.env = append(e.env, "HOME="+e.dir, "PATH="+shim+":"+os.Getenv("PATH"), "DOCKER_HOST=unix:///run/podman.sock",
		"CONTAINERS_CONF="+e.dir+"/containers.conf", "CONTAINERS_STORAGE_CONF="+e.dir+"/storage.conf",
		"CONTAINERS_REGISTRIES_CONF="+e.dir+"/registries.conf")
	unshare := exec.Command("unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child", "bash", "testdata/podman.sh", e.dir)
	var log bytes.Buffer
	unshare.Env, unshare.Stdout, unshare.Stderr, unshare.SysProcAttr = e.env, &log, &log, testkit.StopWithParent(syscall.SIGKILL)
	if err := unshare.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		_ = unshare.Wait() // it ends by being killed, or its log says why
		close(ended)
	}()
	t.Cleanup(func() {
		_ = unshare.Process.Kill()
		if <-ended; t.Failed() {
			t.Logf("podman:\n%s", log.Bytes()[max(0, log.Len()-2000):])
		}
	})
	testkit.Eventually(t, 5*time.Minute, "podman to start", func() bool {
		select {
		case <-ended:
			t.Fatal("podman.sh ended")
		default:
		}
		_, err := os.Stat(e.dir + "/ready")
		return err == nil
	})
	first := strings.TrimSpace(read(t, fmt.Sprintf("/proc/%d/task/%[1]d/children", unshare.Process.Pid)))
	e.enter = []string{"nsenter", "--net", "--mount", "--pid", "--target=" + first, "--wdns=" + e.dir + "/checkout"}
	// Removing the containers also removes their cgroups, which would outlive the namespaces.
	t.Cleanup(func() { e.cleanUp(t, "podman pod rm --all --force --time 0; podman rm --all --force --time 0") })
	return e
}

func (e *engine) cleanUp(t *testing.T, script string) {
	t.Helper()
	if t.Failed() {
		t.Log(e.run(t, "container_logs"))
	}
	e.run(t, script)
}

// run runs the scripts in one shell, with the functions of testdata/containers.sh.
func (e *engine) run(t *testing.T, scripts ...string) string {
	t.Helper()
	words := strings.Fields(strings.Join(e.enter, " ") + " bash")
	shell := exec.Command(words[0], words[1:]...)
	shell.Dir, shell.Env = e.dir+"/checkout", e.env
	return runScript(t, shell, `. "$SOURCE/test/deploy/testdata/containers.sh"`+"\n"+strings.Join(scripts, "\n"))
}
