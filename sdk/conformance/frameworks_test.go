//go:build system && long

package conformance

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// TestFrameworks runs the SDKs inside the releases that testdata/frameworks pins.
func TestFrameworks(t *testing.T) {
	packages := testkit.Installed(t, "../../bin/frameworks")
	// Not parallel, because its subtests are: see stack.ReserveCore.
	server := newServer(t)
	root, err := sdkdriver.Root()
	if err != nil {
		t.Fatal(err)
	}
	// An IP address would skip name resolution, which needs threads.
	apps := project{filepath.Join(root, "sdk/conformance/testdata/frameworks"), strings.Replace(server.url, "127.0.0.1", "localhost", 1), server.key}
	pythonPath := "PYTHONPATH=" + root + "/sdk/python:" + packages

	gunicorn := func(flags string) string {
		return "gunicorn django_app --bind localhost:%d --workers 2 --timeout 120 --no-control-socket " + flags
	}
	for name, app := range map[string]struct {
		command string
		views   []string
	}{
		"Django with sync workers":        {gunicorn(""), []string{"push", "async", "batch"}},
		"Django preloaded, with threads":  {gunicorn("--preload --threads 4"), []string{"push", "async", "batch"}},
		"Django with gevent":              {gunicorn("-k gevent"), []string{"push", "batch"}},
		"Django preloaded, with gevent":   {gunicorn("-k gevent --preload"), []string{"push", "batch"}},
		"Django preloaded, patched first": {gunicorn("-k gevent --preload -c patch_first.py"), []string{"push", "batch"}},
		"FastAPI":                         {"uvicorn fastapi_app:app --host localhost --port %d", []string{"push", "async", "batch"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &session{T: t, server: server, key: server.key, queue: fmt.Sprint("q", serial.Add(1))}
			port := testkit.FreePort(t)
			stop := s.serve(apps, port, slices.Concat([]string{"env", "QUEUE=" + s.queue, pythonPath, root + "/scripts/python.sh", "-B", "-m"},
				strings.Fields(fmt.Sprintf(app.command, port))))
			want := s.visit(port, app.views)
			if name == "FastAPI" {
				s.await("the background consumer", func() bool { return len(s.stored(s.queue+"-done")) == 2*visitsPerView })
			}
			stop()
			equal(s, "the stored jobs", slices.Sorted(slices.Values(s.stored(s.queue))), want)
		})
	}

	t.Run("uWSGI", func(t *testing.T) {
		t.Parallel()
		testUWSGI(t, server, apps, pythonPath)
	})

	t.Run("freezegun", func(t *testing.T) {
		t.Parallel()
		apps.run(t, "env", pythonPath, root+"/scripts/python.sh", "-B", "-m", "unittest", "frozen_time")
	})

	t.Run("Jest", func(t *testing.T) {
		t.Parallel()
		app := project{t.TempDir(), apps.url, apps.key}
		app.run(t, "sh", "-c", `echo {} > package.json && cp "$0/sdk.test.js" .`, apps.dir)
		installTypeScriptSDK(t, root, app)
		app.run(t, "env", fmt.Sprint("CLOSED_URL=http://127.0.0.1:", testkit.FreePort(t)), apps.dir+"/node_modules/.bin/jest", "--cacheDirectory", t.TempDir())
	})
}

// serve starts a web application and waits for its port. stop ends it gracefully, and requires a log without a traceback.
func (s *session) serve(p project, port int, command []string) (stop func()) {
	log, err := os.Create(filepath.Join(s.TempDir(), "log"))
	if err != nil {
		s.Fatal(err)
	}
	cmd := p.command(s.Context(), command...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // a killed gunicorn would leave its workers
	cmd.WaitDelay = scenarioTimeout
	if err := cmd.Start(); err != nil {
		s.Fatal(err)
	}
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		_ = cmd.Wait() // uvicorn ends by raising the signal again
	}()
	stop = sync.OnceFunc(func() {
		_ = cmd.Cancel() // an error means that it has ended already
		<-exited
		log.Close()
		if text, err := os.ReadFile(log.Name()); err != nil || s.Failed() || strings.Contains(string(text), "Traceback") {
			s.Errorf("the application's log: %v\n%s", err, text)
		}
	})
	s.Cleanup(stop)
	s.await("the application to listen", func() bool {
		select {
		case <-exited:
			s.Fatal("the application has exited")
		default:
		}
		conn, err := net.Dial("tcp", fmt.Sprint("localhost:", port))
		return err == nil && conn.Close() == nil
	})
	return stop
}

const visitsPerView = 6

// visit requests each view several times, all at once, and returns the sorted names of the jobs that they were given.
func (s *session) visit(port int, views []string) (jobs []string) {
	browser := &http.Client{Transport: upstream, Timeout: scenarioTimeout}
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, view := range views {
		for n := range visitsPerView {
			job := fmt.Sprint(view, n)
			jobs = append(jobs, job)
			wg.Go(func() {
				resp, err := browser.Get(fmt.Sprintf("http://localhost:%d/%s/%s", port, view, job))
				if err != nil {
					s.Error(err)
					return
				}
				defer resp.Body.Close()
				if text, err := io.ReadAll(resp.Body); err != nil || string(text) != "queued" {
					s.Errorf("%s: %v %s %.200s", job, err, resp.Status, text)
				}
			})
		}
	}
	slices.Sort(jobs)
	return jobs
}
