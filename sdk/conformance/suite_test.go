// Package conformance tests every SDK with the same scenarios, against the real server. See README.md.
package conformance

import (
	"context"
	"os"
	"slices"
	"sync"
	"testing"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// A scenario is one behaviour that all SDKs share.
type scenario struct {
	name  string
	run   func(*session)
	flags int
}

const (
	// everyRuntime marks a scenario that depends on the runtime's HTTP client, timers or text handling.
	everyRuntime = 1 << iota
	// slow marks a scenario that mostly waits. It starts at once instead of taking one of its driver's slots.
	slow
)

const slotsPerDriver = 5

var scenarios = []scenario{
	{"rate limit", rateLimit, everyRuntime},
	{"Retry-After as a date", retryAfterDate, everyRuntime},
	{"permanent refusals", permanentRefusals, 0},
	{"too large", tooLarge, 0},
	{"one invalid item", oneInvalidItem, everyRuntime},
	{"batcher reports failures", batcherReportsFailures, 0},
	{"503 with outcome none", outcomeNone, 0},
	{"503 with outcome unknown", outcomeUnknown, 0},
	{"connection refused", connectionRefused, everyRuntime | slow},
	{"push response lost", pushResponseLost, everyRuntime},
	{"ack response lost", ackResponseLost, everyRuntime},
	{"transaction response lost", transactionResponseLost, everyRuntime},
	{"empty transaction id", emptyTransactionID, 0},
	{"timer response lost", timerResponseLost, everyRuntime},
	{"one item failed", oneItemFailed, 0},
	{"exact numbers", exactNumbers, everyRuntime},
	{"payloads that are not JSON", invalidPayloads, everyRuntime},
	{"special characters in names", specialNames, everyRuntime},
	{"token function", tokenFunction, 0},

	{"handler outlasts the lease", handlerOutlastsLease, everyRuntime | slow},
	{"lease lost", leaseLost, everyRuntime},
	{"lease lost before a commit", leaseLostBeforeCommit, 0},
	{"failure inside a batch", failureInsideBatch, 0},
	{"no ack ahead of unfinished work", noAckAhead, 0},
	{"ack names its group", ackNamesGroup, 0},
	{"group start", groupStart, 0},
	{"worker keeps crashing", workerKeepsCrashing, slow},
	{"shutdown", shutdown, everyRuntime},
	{"shutdown deadline", shutdownDeadline, 0},
	{"shutdown with a response on its way", stopDuringResponse, everyRuntime},
	{"error page of a proxy", proxyErrorPage, everyRuntime},
	{"default backoff", defaultBackoff, slow},
	{"postponed message", postponed, 0},
	{"undecodable payload", undecodable, 0},
	{"handler timeout", handlerTimeout, 0},
	{"commit in a handler", commitInHandler, everyRuntime},
	{"commit response lost", commitResponseLost, 0},
	{"ack brings the next batch", ackBringsNextBatch, everyRuntime},
	{"commit brings the next batch", commitBringsNextBatch, 0},
	{"slow handler gives the next batch back", slowAfterCommit, slow},
	{"shutdown with the next batch", stopWithNextBatch, 0},
	{"server without next", serverWithoutNext, 0},
	{"next batch lost", nextBatchLost, slow},

	{"unordered: slow jobs delay no other", slowJobs, 0},
	{"unordered: concurrency in one partition", concurrentJobs, slow},
	{"unordered: a failed job delays no other", failedJob, 0},
	{"unordered: limits", unorderedLimits, 0},
	{"backlog in one partition", backlogWarning, slow},
	{"backlog behind a failing message", backlogBehindFailure, slow},
	{"backlog behind a slow message", backlogBehindSlowMessage, slow},

	{"timers", timers, everyRuntime},
	{"schedules", schedules, 0},
	{"key-value store", keyValue, 0},
	{"locks", locks, 0},
	{"dead letters", deadLetters, 0},
	{"queue settings", queueSettings, 0},
	{"load command", loadCommand, 0},
}

// These scenarios share one disruption of a server. Each calls disrupt and then restore, which wait for all others.
var (
	restartScenarios = []scenario{
		{"restart", restart, everyRuntime},
		{"defaults lose nothing", defaultsLoseNothing, 0},
	}
	outageScenarios = []scenario{
		{"buffered", buffered, 0},
		{"database outage", databaseOutage, 0},
	}
)

// sdk is a running driver.
type sdk struct {
	sdkdriver.Driver
	process *sdkdriver.Process
	slots   chan struct{}
}

func (d *sdk) filter(list []scenario) []scenario {
	if !d.Partial || os.Getenv("QUEENGATE_TEST_SDKS_FULL") != "" {
		return list
	}
	return slices.DeleteFunc(slices.Clone(list), func(sc scenario) bool { return sc.flags&everyRuntime == 0 })
}

// TestConformance runs its subtests from goroutines, because they mostly wait and -parallel would allow only a few at once.
func TestConformance(t *testing.T) {
	t.Parallel()
	steady, restarting := newServer(t), newServer(t)
	database := pgtest.NewServer(t, nil)
	failing := startServer(t, database.DSN())
	sdks := startDrivers(t, steady)

	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { runDisrupted(t, sdks, restartScenarios, restarting, restarting.stop, restarting.start) })
	wg.Go(func() { runDisrupted(t, sdks, outageScenarios, failing, database.Stop, database.Start) })
	for _, d := range sdks {
		for _, sc := range d.filter(scenarios) {
			wg.Go(func() {
				if sc.flags&slow == 0 {
					d.slots <- struct{}{}
					defer func() { <-d.slots }()
				}
				t.Run(d.Name+"/"+sc.name, func(t *testing.T) { sc.run(newSession(t, d, steady)) })
			})
		}
	}
}

func startDrivers(t *testing.T, server *server) (sdks []*sdk) {
	for _, d := range sdkdriver.Drivers {
		if sdkdriver.Selected(d.Name) {
			started := startDriver(t, d, server)
			t.Cleanup(func() {
				if err := started.process.Close(); err != nil {
					t.Error(err)
				}
			})
			sdks = append(sdks, started)
		}
	}
	if len(sdks) == 0 {
		t.Fatalf("QUEENGATE_TEST_SDKS=%s names no driver", os.Getenv("QUEENGATE_TEST_SDKS"))
	}
	return sdks
}

// startDriver returns when the driver works. The Go driver is compiled first, which must not count against a scenario's time.
func startDriver(t *testing.T, d sdkdriver.Driver, server *server) *sdk {
	// t.Context ends before cleanups run, which would kill the driver before its exit status is checked.
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	p, err := d.Start(ctx)
	if err == nil {
		err = p.Call(ctx, fields{"op": "kvGet", "client": fields{"url": server.url, "key": server.key}, "ns": "start", "key": "k"}, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	return &sdk{d, p, make(chan struct{}, slotsPerDriver)}
}

// runDisrupted runs scenarios side by side, and each action once all of them have asked for it or ended.
func runDisrupted(t *testing.T, sdks []*sdk, list []scenario, server *server, disrupt, restore func()) {
	var running, beforeDisruption, beforeRestore sync.WaitGroup
	defer running.Wait()
	disrupted, restored := make(chan struct{}), make(chan struct{})
	defer close(restored)
	for _, d := range sdks {
		for _, sc := range d.filter(list) {
			beforeDisruption.Add(1)
			beforeRestore.Add(1)
			first, second := sync.OnceFunc(beforeDisruption.Done), sync.OnceFunc(beforeRestore.Done)
			running.Go(func() {
				defer second()
				defer first()
				t.Run(d.Name+"/"+sc.name, func(t *testing.T) {
					s := newSession(t, d, server)
					s.disrupt = func() { first(); <-disrupted }
					s.restore = func() { second(); <-restored }
					sc.run(s)
				})
			})
		}
	}
	func() {
		defer close(disrupted)
		beforeDisruption.Wait()
		disrupt()
	}()
	beforeRestore.Wait()
	restore()
}
