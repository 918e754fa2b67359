//go:build system && adapters

package main

import (
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/queengate/queengate/wire"
)

type rails struct {
	a    *application
	puma *process
}

func newRails(t *testing.T) *application {
	t.Helper()
	a := newApplication(t, "rails")
	a.framework = &rails{a: a}
	a.write("config/queengate.rb", a.block("# config/queengate.rb"))
	a.insertLines("config/application.rb", "#")
	a.shell(a.block("openssl rand") + "env | grep ^JOBS_ > variables").awaitExit(0)
	for _, variable := range strings.Fields(a.read("variables")) {
		name, value, _ := strings.Cut(variable, "=")
		a.env[name] = value
	}
	a.env["RAILS_ENV"] = "production"
	return a
}

func (r *rails) command(args ...string) *process {
	return r.a.start(r.a.program("ruby"), append([]string{"commands.rb"}, args...)...)
}

func (r *rails) startServer() {
	r.puma = r.a.start(r.a.program("puma"), "--bind", "tcp://127.0.0.1:"+r.a.port, "--threads", "4")
	r.a.awaitServer()
}

func (r *rails) stopServer() {
	r.puma.signal(syscall.SIGTERM)
	r.awaitExit()
}

func (r *rails) awaitExit() { r.a.await("Puma to exit", func() bool { return !r.puma.running() }) }

func (r *rails) deploy() {
	r.a.write("restarting", "")
	r.stopServer()
	r.startServer()
}

func (r *rails) unsetSecret() { r.a.env["JOBS_SECRET"] = "" }

func (r *rails) runScenariosOnOwnBackend() {
	r.a.env["IN_PROCESS"] = "1"
	r.command("scenarios")
}

func TestRailsReplaysADeadLetter(t *testing.T) {
	t.Parallel()
	a := newRails(t)
	a.startServer()
	a.startWorker("default")
	a.enqueue("order", "throw until fixed")
	a.checkError("dead", "RuntimeError: card declined")
	a.checkError("dead", "jobs.rb:")
	a.write("fixed", "")
	a.ok("dlq", "replay", a.awaitJobIn("dead").DeadLetterID.String())
	a.awaitCounts("default", wire.JobCounts{})
	a.checkJournal(strings.Repeat("order: attempt 1 on default: throw until fixed\n", 2))
}

func TestRailsMakesADeadLetterOfAJobThatAborts(t *testing.T) {
	t.Parallel()
	a := newRails(t)
	a.startServer()
	a.startWorker("default")
	a.enqueue("order", "abort")
	a.checkError("dead", "SystemExit: no configuration")
	a.checkJournal("order: attempt 1 on default: abort\n")
}

// Only the refusal of a job's own retry lets Queengate repeat the job.
func TestRailsFailsAJobWhoseOtherPushIsRefused(t *testing.T) {
	t.Parallel()
	a := newRails(t)
	a.startServer()
	a.startWorker("default")
	a.enqueue("parent", "enqueue too much")
	a.checkError("dead", "(limit: payload)")
	a.checkJournal("parent: attempt 1 on default: enqueue too much\n")
}

func TestRailsRepeatsAJobAfterACrash(t *testing.T) {
	t.Parallel()
	a := newRails(t)
	a.startServer()
	a.startWorker("default")
	a.enqueue("order", "kill once")
	a.framework.(*rails).awaitExit()
	a.startServer()
	a.awaitCounts("default", wire.JobCounts{})
	a.checkJournal(strings.Repeat("order: attempt 1 on default: kill once\n", 2))
}

func TestRailsInterruptsAContinuationWhenPumaStops(t *testing.T) {
	t.Parallel()
	for mode, processes := range map[string]string{"single mode": "0", "cluster mode": "2"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			const rows = 45
			a := newRails(t)
			a.env["WEB_CONCURRENCY"] = processes
			a.startServer()
			a.startWorker("default")
			a.command("import").awaitExit(0)
			a.awaitLines(3)
			a.stopServer()
			if len(a.journal()) == rows {
				t.Fatal("Puma waited for the whole job")
			}

			a.write("proceed", "")
			a.startServer()
			a.awaitLines(rows)
			a.awaitCounts("default", wire.JobCounts{})
			var want strings.Builder
			for row := range rows {
				fmt.Fprintf(&want, "import: row %d\n", row)
			}
			a.checkJournal(want.String())
		})
	}
}

func TestRailsKeepsItsMiddlewareForOtherPaths(t *testing.T) {
	t.Parallel()
	a := newRails(t)
	a.startServer()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://127.0.0.1:"+a.port+"/orders", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Host = "shop.example.com"
	resp, err := http.DefaultTransport.RoundTrip(req) // follows no redirect
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusMovedPermanently {
		t.Errorf("got %s, want the redirect of force_ssl", resp.Status)
	}
}
