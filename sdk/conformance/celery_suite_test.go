//go:build system && celery

package conformance

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// celerySuite is one run of Celery's integration tests. Its broker and result backend are each "queengate" or "redis".
type celerySuite struct {
	broker, backend string
	minPassed       int // the suite skips tests depending on the backend, and must not skip more unnoticed
}

// TestCelerySuite runs Celery's own integration tests, which `make test/celery` downloads.
func TestCelerySuite(t *testing.T) {
	t.Parallel()
	suites := []celerySuite{{"queengate", "redis", 380}, {"queengate", "queengate", 370}}
	if os.Getenv("QUEENGATE_TEST_CELERY_ON_REDIS") != "" {
		suites = []celerySuite{{"redis", "redis", 380}}
	}
	for _, suite := range suites {
		t.Run("results_in_"+suite.backend, suite.run)
	}
}

func (c celerySuite) run(t *testing.T) {
	t.Parallel()
	root, err := sdkdriver.Root()
	if err != nil {
		t.Fatal(err)
	}
	packages := filepath.Join(root, "bin/celery-suite")
	modules := []string{filepath.Join(root, "sdk/conformance/testdata/celery-suite"), filepath.Join(root, "sdk/python"), packages}

	cmd := exec.CommandContext(t.Context(), filepath.Join(root, "scripts/python.sh"), "-m", "pytest", "t/integration",
		"-p", "celery.contrib.pytest", "-p", "selection", "-p", "no:cacheprovider",
		"--tb=native", // the other styles parse source files, which can crash Python 3.11 while other threads run
		"--timeout=300", "-rfER", fmt.Sprint("--min-passed=", c.minPassed))
	cmd.Dir = filepath.Join(root, "bin/celery-source")
	// The environment is not inherited, because variables such as CELERY_BROKER_URL would send the tests to other servers.
	cmd.Env = append(c.startServers(t),
		"PYTHONPATH="+strings.Join(modules, ":"), "PATH="+filepath.Join(packages, "bin")+":"+os.Getenv("PATH"))
	for _, name := range []string{"HOME", "PYTHON", "PYTEST_ADDOPTS"} {
		cmd.Env = append(cmd.Env, name+"="+os.Getenv(name))
	}
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	cmd.WaitDelay = scenarioTimeout // a leftover worker may keep the output open
	if err := cmd.Run(); err != nil {
		t.Fatalf("pytest: %v", err)
	}
}

// startServers returns the variables that point the suite at new servers. Its tasks record their effects in Redis
// with any broker and backend.
func (c celerySuite) startServers(t *testing.T) []string {
	s, redis := newServer(t), redistest.NewTCP(t).Addr()
	urls := map[string]string{
		"queengate": "queengate+" + strings.Replace(s.url, "://", "://:"+s.key+"@", 1),
		"redis":     "redis://" + redis,
	}
	backend := strings.Replace(urls[c.backend], "queengate+", "redis-tests-on-queengate+", 1) // see sitecustomize.py
	host, port, _ := strings.Cut(redis, ":")
	return []string{"TEST_BROKER=" + urls[c.broker], "TEST_BACKEND=" + backend, "REDIS_HOST=" + host, "REDIS_PORT=" + port}
}
