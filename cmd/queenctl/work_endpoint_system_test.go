//go:build system

package main

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

// A long job spans the deployment. Neither the stop timeout nor the new jobs may disturb it, and it keeps its share of the concurrency.
func TestWorkWaitsForAnEndpointThatStartsOrIsDeployed(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--unordered", "--retry-limit", "0", "--max-deliveries", "1")
	addr := testkit.FreeAddr(t)
	w.push("long")
	p := w.work("--post", "http://"+addr, "--concurrency", "2", "--stop-timeout", "1ms")
	p.awaitOutput(cannotReach)

	var seen requestLog
	finishLong := make(chan struct{})
	_, old := w.serve(addr, func(rw http.ResponseWriter, r *http.Request) {
		seen.handle(rw, r)
		select {
		case <-finishLong:
		case <-r.Context().Done():
		}
	})
	w.await("the long job", func() bool { return seen.String() != "" })
	old.Close()
	w.push("a", "b", "c")
	w.await("the second warning", func() bool { return strings.Count(w.read(p.output), cannotReach) == 2 })
	time.Sleep(2 * time.Second) // a worker that went on would take the jobs many times
	if job := w.awaitJob("a", "retrying"); job.Attempts != 1 || w.jobs("waiting").Counts.Waiting != 2 {
		t.Errorf("the worker has taken more jobs: %+v, %+v", job.JobState, w.jobs("waiting").Counts)
	}

	var running, finished atomic.Int64
	w.serve(addr, func(rw http.ResponseWriter, _ *http.Request) {
		rw.WriteHeader(http.StatusNoContent)
		if running.Add(1) > 1 {
			t.Error("more than two jobs run at once")
		}
		time.Sleep(100 * time.Millisecond)
		running.Add(-1)
		finished.Add(1)
	})
	w.await("the new jobs", func() bool { return finished.Load() == 3 })
	close(finishLong)
	w.awaitFinished(0)
	if seen.check(t, "long#1 "); strings.Count(w.read(p.output), "WARN") != 2 {
		t.Error("want one warning for each outage")
	}
}
