//go:build system && adapters

package main

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/queengate/queengate/wire"
)

// newLaravel13 skips the test on an older release of Debian, whose Laravel lacks the feature.
func newLaravel13(t *testing.T) *application {
	t.Helper()
	a := newLaravel(t)
	p := a.command("--version", "--no-ansi")
	p.awaitExit(0)
	var major int
	if _, err := fmt.Sscanf(a.read(p.output), "Laravel Framework %d", &major); err != nil {
		t.Fatalf("read Laravel's version: %v", err)
	}
	if major < 13 {
		t.Skipf("Laravel %d lacks this feature", major)
	}
	return a
}

// allowReading gives the application a key with the scope read.
func (a *application) allowReading() {
	cluster, _ := a.gateway()
	a.env["JOBS_KEY"] = cluster.Key
}

func TestLaravelReadsAQueuesSize(t *testing.T) {
	t.Parallel()
	a := newLaravel(t)
	a.allowReading()
	a.enqueue("later", "ok", "3600")
	for _, want := range []string{"1 = 0 + 1 + 0, oldest: none", "2 = 1 + 1 + 0, oldest: some"} {
		p := a.command("sizes") // also pushes a job
		p.awaitExit(0)
		p.awaitOutput(want)
	}
}

func TestLaravelReadsTheSizeOfANewQueue(t *testing.T) {
	t.Parallel()
	a := newLaravel(t)
	a.allowReading()
	a.command("size", "fresh").awaitOutput("size: 0")
	a.command("queue:monitor", "queengate:fresh").awaitExit(0)

	// A wrong JOBS_URL must not look like an empty queue.
	a.setFault(func(rw http.ResponseWriter, r *http.Request, forward http.HandlerFunc) {
		r.URL.Path = "/api/v1" + r.URL.Path
		forward(rw, r)
	})
	a.command("size", "fresh").awaitOutput("cannot read fresh: 404")
}

func TestLaravelTakesAnEnumAsAQueuesName(t *testing.T) {
	t.Parallel()
	a := newLaravel(t)
	a.allowReading()
	a.command("enums").awaitOutput("size: 3")
	a.awaitCounts("mail", wire.JobCounts{Waiting: 2, Delayed: 1})
}

func TestLaravelDelaysTheJobsOfABatch(t *testing.T) {
	t.Parallel()
	a := newLaravel13(t)
	a.command("reminders").awaitExit(0)
	a.awaitCounts("default", wire.JobCounts{Waiting: 1, Delayed: 2})
}

// The application also forwards default to mail. Laravel forwards a job only once.
func TestLaravelForwardsAQueue(t *testing.T) {
	t.Parallel()
	a := newLaravel13(t)
	a.allowReading()
	a.env["FORWARD_REPORTS"] = "1"
	a.command("report").awaitExit(0)
	a.awaitCounts("default", wire.JobCounts{Waiting: 1})
	a.command("size", "reports").awaitOutput("size: 1")
}

func TestLaravelPausesAQueue(t *testing.T) {
	t.Parallel()
	a := newLaravel13(t)
	a.startServer()
	a.command("queue:pause", "queengate:default").awaitExit(0)
	a.enqueue("order")
	a.startWorker("default")
	for delivery := range int64(6) { // more than the queue's maxDeliveries
		a.awaitPostponed(delivery + 1)
	}
	a.checkJournal("")

	a.command("queue:pause", "queengate:mail").awaitExit(0)
	a.command("queue:resume", "queengate:default").awaitExit(0)
	a.awaitCounts("default", wire.JobCounts{})
	a.checkJournal("order: attempt 1 on default: ok\n")
}
