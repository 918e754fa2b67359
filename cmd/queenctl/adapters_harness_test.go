//go:build system && adapters

package main

import (
	"bytes"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// application is a folder of testdata that is set up as its guide says, with a cluster on the plan free. Its jobs take a list of steps, one
// for each attempt, and write what they do to the file journal.
type application struct {
	*workTest
	framework
	guide string
	port  string
	fault atomic.Pointer[gatewayFault]
}

// framework is what differs between Laravel and Rails.
type framework interface {
	// command starts one of the application's commands: enqueue NAME [STEPS [DELAY [BYTES]]], backlog, scenarios and so on.
	command(args ...string) *process
	startServer()
	// stopServer lets the running jobs finish.
	stopServer()
	// deploy writes the file restarting, and restarts the application as a deployment would.
	deploy()
	// unsetSecret takes effect with the next start.
	unsetSecret()
	// runScenariosOnOwnBackend returns when the scenarios are running without Queengate.
	runScenariosOnOwnBackend()
}

// gatewayFault handles the application's requests to Queengate.
type gatewayFault func(rw http.ResponseWriter, r *http.Request, forward http.HandlerFunc)

var guidePort = regexp.MustCompile(`127\.0\.0\.1:\d+`)

func forBothFrameworks(t *testing.T, test func(t *testing.T, install func(*testing.T) *application)) {
	t.Helper()
	t.Parallel()
	for name, install := range map[string]func(*testing.T) *application{"laravel": newLaravel, "rails": newRails} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, install)
		})
	}
}

func newApplication(t *testing.T, name string) *application {
	t.Helper()
	page, err := os.ReadFile("../../docs/guides/" + name + ".md")
	if err != nil {
		t.Fatal(err)
	}
	a := &application{workTest: &workTest{cli: newCLI(t, "--plan", "free"), dir: t.TempDir()}, port: strconv.Itoa(testkit.FreePort(t))}
	a.patience = 2 * time.Minute // on a loaded machine, Rails alone can need half a minute to start
	a.guide = guidePort.ReplaceAllString(string(page), "127.0.0.1:"+a.port)
	if a.sdk, err = a.app(nil, nil, nil).data(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(a.sdk.Close)
	if err := os.CopyFS(a.dir, os.DirFS("testdata/"+name)); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(queenctlPath(t), filepath.Join(a.dir, "queenctl")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("journal:\n%.6000s\nlog:\n%.3000s", a.read("journal"), a.read("app.log"))
		}
	})

	a.env["PATH"] = a.dir + ":" + a.program("") + ":" + os.Getenv("PATH")
	a.env["URL"] = a.startProxy()
	a.env["KEY"] = strings.TrimSpace(a.ok("keys", "create", a.cluster, "application", "--scopes", "produce"))
	a.eventually("scope", "queues", "list", "--key", a.env["KEY"]) // the gateway knows the key
	for _, queue := range []string{"default", "mail"} {
		a.shell(strings.Replace(a.block("queues configure"), "default", queue, 1)).awaitExit(0)
	}
	return a
}

// program returns the path of a program that testdata/install-frameworks.sh has unpacked.
func (a *application) program(name string) string {
	a.t.Helper()
	folder := os.Getenv("FRAMEWORK_PROGRAMS")
	if folder == "" {
		a.t.Fatal("FRAMEWORK_PROGRAMS is not set; run make test/adapters")
	}
	return filepath.Join(folder, name)
}

// startProxy puts HTTPS and the test's faults in front of the gateway, and returns the address for the application.
func (a *application) startProxy() string {
	_, forward := a.gateway()
	proxy := httptest.NewTLSServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if fault := a.fault.Load(); fault != nil {
			(*fault)(rw, r, forward)
			return
		}
		forward(rw, r)
	}))
	a.t.Cleanup(proxy.Close)
	a.write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: proxy.Certificate().Raw})))
	a.env["SSL_CERT_FILE"] = filepath.Join(a.dir, "ca.pem")
	return proxy.URL
}

// block returns the guide's first code block that contains a text.
func (a *application) block(text string) string {
	a.t.Helper()
	for _, block := range codeBlock.FindAllStringSubmatch(a.guide, -1) {
		if strings.Contains(block[2], text) {
			return block[2]
		}
	}
	a.t.Fatalf("the guide has no block with %q", text)
	return ""
}

// insertLines adds the guide's lines for a file, whose name they start with.
func (a *application) insertLines(file, comment string) {
	a.t.Helper()
	a.write(file, strings.Replace(a.read(file), comment+" The guide's lines go here.", a.block(comment+" "+file), 1))
}

func (a *application) shell(script string) *process { return a.start("bash", "-ec", script) }

func (a *application) startWorker(queue string, flags ...string) *process {
	a.t.Helper()
	command := strings.Replace(strings.TrimSpace(a.block("queenctl work")), "default", queue, 1)
	return a.shell("exec " + command + " " + strings.Join(flags, " "))
}

func (a *application) enqueue(args ...string) {
	a.t.Helper()
	a.command(append([]string{"enqueue"}, args...)...).awaitExit(0)
}

func (a *application) setFault(fault gatewayFault) { a.fault.Store(&fault) }

// post sends a job as the worker would, and returns the status, or 0 without a response.
func (a *application) post(secret, id string, body []byte) int {
	a.t.Helper()
	address := "http://127.0.0.1:" + a.port + "/queengate"
	req, err := http.NewRequestWithContext(a.t.Context(), http.MethodPost, address, bytes.NewReader(body))
	if err != nil {
		a.t.Fatal(err)
	}
	req.Header = http.Header{"Content-Type": {"application/json"}, "X-Queen-Job-Id": {id}, "X-Queen-Job-Queue": {"default"}}
	if secret != "" {
		req.Header.Set("X-Jobs-Secret", secret)
	}
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		return 0
	}
	resp.Body.Close()
	return resp.StatusCode
}

func (a *application) secret() string {
	return strings.TrimSpace(strings.TrimPrefix(a.read("headers.txt"), "X-Jobs-Secret:"))
}

func (a *application) awaitServer() {
	a.t.Helper()
	a.await("the application to respond", func() bool { return a.post("", "", nil) == http.StatusForbidden })
}

func (a *application) list(queue, state string) client.JobPage {
	a.t.Helper()
	page, err := a.sdk.Jobs(a.t.Context(), client.JobFilter{Queue: queue, State: state}, "")
	if err != nil {
		a.t.Fatal(err)
	}
	return page
}

// awaitJobIn waits for a job of the queue default.
func (a *application) awaitJobIn(state string) (job client.ListedJob) {
	a.t.Helper()
	a.await("a job to be "+state, func() bool {
		jobs := a.list("default", state).Jobs
		if len(jobs) > 0 {
			job = jobs[0]
		}
		return len(jobs) > 0
	})
	return job
}

func (a *application) awaitCounts(queue string, want wire.JobCounts) {
	a.t.Helper()
	a.await("the expected numbers of jobs in "+queue, func() bool { return *a.list(queue, "dead").Counts == want })
}

// journal returns the journal's lines by job, and each job's in the order in which they were written.
func (a *application) journal() []string {
	lines := slices.Collect(strings.Lines(a.read("journal")))
	job := func(line string) string { return strings.SplitN(line, ":", 2)[0] }
	slices.SortStableFunc(lines, func(x, y string) int { return strings.Compare(job(x), job(y)) })
	return lines
}

// awaitLines waits for as long as the journal keeps growing.
func (a *application) awaitLines(n int) {
	a.t.Helper()
	written := func() int { return strings.Count(a.read("journal"), "\n") }
	for seen := written(); seen < n; seen = written() {
		a.await("the journal to grow", func() bool { return written() > seen })
	}
}

func (a *application) checkJournal(want string) {
	a.t.Helper()
	a.awaitLines(strings.Count(want, "\n"))
	if got := strings.Join(a.journal(), ""); got != want {
		a.t.Errorf("got the journal\n%swant\n%s", got, want)
	}
}
