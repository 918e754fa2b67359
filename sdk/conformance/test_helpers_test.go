//go:build system

package conformance

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/engine/enginetest"
	"github.com/queengate/queengate/internal/pg/embedpg"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

const teamFile = `exact: true
clusters:
  - queues: [{name: orders, retryLimit: 7}]
    schedules: [{name: yearly, queue: orders, cron: "0 0 1 1 *", payload: 1, paused: true}]
    keys: [{name: website, scopes: [produce]}, {name: auditor, scopes: [audit]}]
    members: [{email: ann@example.com, role: admin}]
`

// probe runs a program of testdata/helpers on a machine of its own: an empty home, temporary folder and PATH.
type probe struct {
	command   []string
	home, tmp string
}

func forEachProbe(t *testing.T, name string, test func(*testing.T, probe)) {
	here := project{dir: "."}
	node := here.run(t, "node", "-p", "process.execPath")
	python := here.run(t, "../../scripts/python.sh", "-c", "import sys; print(sys.executable)")
	for program, interpreter := range map[string]string{"probe.mjs": node, "probe.py": python} {
		t.Run(name+"/"+program, func(t *testing.T) {
			tmp, err := os.MkdirTemp("", "probe-") // under root, PostgreSQL's user could not reach t.TempDir
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = os.RemoveAll(tmp) })
			if err := os.Chmod(tmp, 0o711); err != nil {
				t.Fatal(err)
			}
			test(t, probe{[]string{strings.TrimSpace(interpreter), "testdata/helpers/" + program}, t.TempDir(), tmp})
		})
	}
}

// expect checks that the probe's output starts with "ok" or "failed", as the first of want does, and contains the others.
func (p probe) expect(t *testing.T, env []string, want ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), scenarioTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, p.command[0], p.command[1:]...)
	cmd.Env = append([]string{"HOME=" + p.home, "TMPDIR=" + p.tmp, "PATH=" + p.home, "PYTHONPATH=../python"}, env...)
	output, err := cmd.CombinedOutput()
	got := string(output)
	lacks := func(text string) bool { return !strings.Contains(got, text) }
	if !strings.HasPrefix(got, want[0]) || slices.ContainsFunc(want, lacks) || err != nil && !slices.Contains(env, "THEN=crash") {
		t.Errorf("with %v: want %q, got %v:\n%s", env, want, err, got)
	}
	return got
}

func (p probe) expectNoFiles(t *testing.T) {
	t.Helper()
	testkit.Eventually(t, scenarioTimeout, "the server to delete its files", func() bool {
		left, _ := filepath.Glob(p.tmp + "/*")
		return !slices.ContainsFunc(left, func(path string) bool { return !strings.Contains(path, "queengate-snapshot-") })
	})
	if left, _ := os.ReadDir(p.home); len(left) > 0 {
		t.Errorf("the home folder has %v", left)
	}
}

func saveFile(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

func buildQueenctl(t *testing.T, dir string) {
	project{dir: "../.."}.run(t, "go", "build", "-buildvcs=false", "-ldflags=-s", "-o", dir, "./cmd/queenctl")
}

func TestTestServer(t *testing.T) {
	stack.ReserveCore(t)
	files := t.TempDir()
	buildQueenctl(t, files)
	path := strings.Join([]string{filepath.Dir(stack.Binary(t)), files, os.Getenv("PATH")}, ":")
	config := saveFile(t, files, "queues.yaml", teamFile)
	faulty := saveFile(t, files, "faulty.yaml", strings.Replace(teamFile, "retryLimit", "retryLimt", 1))
	running := "QUEENGATE_POSTGRES_DSN=" + pgtest.DSN(t)

	forEachProbe(t, "applies the file and ignores the application's variables", func(t *testing.T, p probe) {
		own := []string{"PG_HOST=/no/such/socket", "QUEENGATE_KEY=x", "QUEENCTL_OPERATOR_KEY=x", "QUEENCTL_CONTEXT=production"}
		p.expect(t, append(own, "PATH="+path, "CONFIG="+config, "THEN=exit"), "ok")
		p.expectNoFiles(t)
	})
	forEachProbe(t, "ends with a killed test run", func(t *testing.T, p probe) {
		p.expect(t, []string{"PATH=" + path, "THEN=crash"}, "ok")
		p.expectNoFiles(t)
	})
	forEachProbe(t, "shares a running PostgreSQL", func(t *testing.T, p probe) {
		var both sync.WaitGroup
		for range 2 {
			both.Go(func() { p.expect(t, []string{"PATH=" + path, running, "THEN=stop"}, "ok") })
		}
		both.Wait()
		p.expectNoFiles(t)
	})
	forEachProbe(t, "names the fault of a file", func(t *testing.T, p probe) {
		p.expect(t, []string{"PATH=" + path, running, "CONFIG=" + faulty}, "failed", "faulty.yaml", "retryLimt")
		p.expectNoFiles(t)
	})
	forEachProbe(t, "says how to install PostgreSQL", func(t *testing.T, p probe) {
		postgres, err := embedpg.Find(0)
		if err != nil {
			t.Fatal(err)
		}
		// The mounts hide PostgreSQL only from the probe. They are in its own namespace, like those of package volume.
		const hide = `for dir in "$0" /usr/lib/postgresql/*/bin; do [ ! -d "$dir" ] || /bin/mount -t tmpfs none "$dir"; done
			exec /usr/bin/unshare --map-user=1000 --map-group=1000 "$@"`
		p.command = append([]string{"unshare", "--map-root-user", "--mount", "/bin/sh", "-ec", hide, postgres.Dir}, p.command...)
		got := p.expect(t, []string{"PATH=" + filepath.Dir(stack.Binary(t))}, "failed", "apt-get install postgresql", "QUEENGATE_POSTGRES_DSN")
		if strings.Count(got, "\n") != 1 {
			t.Errorf("want one line, got:\n%s", got)
		}
		p.expectNoFiles(t)
	})

	t.Run("Go with a file", func(t *testing.T) {
		t.Setenv("PATH", path)
		t.Setenv("QUEENGATE_POSTGRES_DSN", pgtest.DSN(t))
		server := enginetest.Server{Config: config}
		for range 2 {
			c := server.NewCluster(t)
			if _, err := c.RunSchedule(t.Context(), "yearly"); err != nil {
				t.Error(err)
			}
			got, err := c.Pop(t.Context(), "orders", client.PopOptions{Wait: scenarioTimeout})
			if err != nil || len(got) != 1 {
				t.Errorf("got %v, %v", got, err)
			}
		}
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})
}

// readyScript stands in for the server, since only its download is tested.
const readyScript = "#!/bin/sh\necho {}\nread -r line\n"

// downloads is the /sdk/ of a gateway.
type downloads struct {
	*httptest.Server
	count atomic.Int32
	index sync.Map
	file  atomic.Value
}

func newDownloads(t *testing.T) (*downloads, []string) {
	d := &downloads{}
	d.offer(readyScript)
	d.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/sdk/":
			index := map[string]any{}
			for name, value := range d.index.Range {
				index[name.(string)] = value
			}
			_ = json.NewEncoder(w).Encode(index)
		case "/sdk/program":
			d.count.Add(1)
			fmt.Fprint(w, d.file.Load())
		default:
			http.Error(w, "too many SDK downloads", http.StatusTooManyRequests)
		}
	}))
	t.Cleanup(d.Close)
	return d, []string{"GATEWAY=" + d.URL + "/"}
}

func (d *downloads) offer(program string) {
	d.file.Store(program)
	for _, member := range []string{"server", "queenctl-" + runtime.GOOS + "-" + runtime.GOARCH} {
		d.index.Store(member, "program")
		d.index.Store(member+"Platform", runtime.GOOS+"/"+runtime.GOARCH)
		d.index.Store(member+"Sha256", fmt.Sprintf("%x", sha256.Sum256([]byte(program))))
	}
}

func (d *downloads) expectCount(t *testing.T, want int32) {
	t.Helper()
	if got := d.count.Load(); got != want {
		t.Errorf("got %d downloads, want %d", got, want)
	}
}

func TestTestServerDownload(t *testing.T) {
	t.Parallel()
	forEachProbe(t, "once for each build", func(t *testing.T, p probe) {
		d, env := newDownloads(t)
		var parallel sync.WaitGroup
		for range 4 {
			parallel.Go(func() { p.expect(t, env, "ok") })
		}
		parallel.Wait()
		d.expectCount(t, 1)

		cached, _ := filepath.Glob(p.home + "/.cache/queengate/*/*/queengate")
		if len(cached) != 1 {
			t.Fatalf("the cache has %v", cached)
		}
		saveFile(t, "", cached[0], "damaged")
		const noSuchProcess = "99999999"
		if err := os.Symlink(noSuchProcess, cached[0]+".lock"); err != nil {
			t.Fatal(err)
		}
		p.expect(t, env, "ok")
		d.expectCount(t, 2)

		d.offer(readyScript + "# the next release\n")
		p.expect(t, append(env, "CONFIG=queues.yaml"), "ok")
		d.expectCount(t, 4) // with queenctl
		d.Close()
		p.expect(t, append(env, "CONFIG=queues.yaml"), "ok")
		p.expect(t, append(env, "XDG_CACHE_HOME="+p.tmp), "failed", "cannot download "+d.URL)
	})
	forEachProbe(t, "refused", func(t *testing.T, p probe) {
		d, env := newDownloads(t)
		p.expect(t, nil, "failed", "queengate is not on PATH")
		p.expect(t, []string{"GATEWAY=queues.example.com"}, "failed", "must be a URL")
		d.file.Store(readyScript + "# changed on the way\n")
		p.expect(t, env, "failed", "does not match its checksum")
		d.index.Delete("serverSha256")
		p.expect(t, env, "failed", "does not match its checksum")
		d.index.Store("server", "limited")
		p.expect(t, env, "failed", "429", "too many SDK downloads")
		d.index.Store("serverPlatform", "plan9/mips")
		p.expect(t, env, "failed", "offers no queengate for "+runtime.GOOS, "a build to put on PATH")
		d.index.Clear()
		p.expect(t, env, "failed", "gateway.offer_server")
		d.Close()
		p.expect(t, env, "failed", "cannot download") // nothing was cached
	})
	forEachProbe(t, "not if the program is on PATH", func(t *testing.T, p probe) {
		d, env := newDownloads(t)
		saveFile(t, p.home, "queengate", readyScript)
		p.expect(t, env, "ok")
		saveFile(t, p.home, "queengate", "#!/bin/sh\necho 'queengate: no command \"test-server\"' >&2\nexit 2\n")
		p.expect(t, env, "failed", p.home+"/queengate is older than 0.12.0")
		d.expectCount(t, 0)
	})
}
