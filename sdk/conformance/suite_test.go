//go:build system

package conformance

import (
	"context"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/sdkdriver"
	"github.com/queengate/queengate/internal/testkit/stack"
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
	// slow marks a scenario that mostly waits. It belongs to the long group.
	slow
)

// Scenarios hold real leases, which they cannot renew in time if too many run at once.
const slotsPerDriver = 5

var scenarios = []scenario{
	{"rate limit", rateLimit, everyRuntime},
	{"Retry-After as a date", retryAfterDate, everyRuntime},
	{"permanent refusals", permanentRefusals, 0},
	{"too large", tooLarge, 0},
	{"a list near the storage limit", listNearTheStorageLimit, 0},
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
	{"token renewed after a refusal", tokenRenewedAfterRefusal, 0},
	{"token renewed only once", tokenRenewedOnce, 0},
	{"token function shares requests", tokenSharesRequests, everyRuntime},
	{"token refused for a while", consumerOutlastsRefusedToken, 0},
	{"token function with a revoked API key", refusedKeyEndsConsumer, 0},
	{"token for one partition", confinedToken("web", false), everyRuntime},
	{"token for one partition of jobs, without a group", confinedToken("", true), 0},
	{"token provider is down", consumerOutlastsProviderOutage, 0},
	{"warnings of the server", serverWarnings, everyRuntime},

	{"handler outlasts the lease", handlerOutlastsLease, everyRuntime | slow},
	{"lease lost", leaseLost, everyRuntime},
	{"lease lost before a commit", leaseLostBeforeCommit, 0},
	{"failure inside a batch", failureInsideBatch, 0},
	{"no ack ahead of unfinished work", noAckAhead, 0},
	{"no settling ahead of a popped message", noSettlingAhead, 0},
	{"handler returns a generator", generatorFailsItsJob, everyRuntime},
	{"ack names its group", ackNamesGroup, 0},
	{"group start", groupStart, 0},
	{"worker keeps crashing", workerKeepsCrashing, slow},
	{"shutdown", shutdown, everyRuntime},
	{"shutdown deadline", shutdownDeadline, 0},
	{"shutdown uses no retry", shutdownUsesNoRetry, 0},
	{"shutdown with a response on its way", stopDuringResponse, everyRuntime},
	{"error page of a proxy", proxyErrorPage, everyRuntime},
	{"default backoff", defaultBackoff, slow},
	{"backoff of the queue", queueBackoff, 0},
	{"postponed message", postponed, 0},
	{"first failure after postponements", firstFailureAfterPostponements, 0},
	{"undecodable payload", undecodable, 0},
	{"handler timeout", handlerTimeout, 0},
	{"stack in the error", stackInError, 0},
	{"commit in a handler", commitInHandler, everyRuntime},
	{"commit response lost", commitResponseLost, 0},
	{"ack brings the next batch", ackBringsNextBatch, everyRuntime},
	{"shutdown with the next batch", stopWithNextBatch, 0},
	{"next batch refused", nextPopRefused, 0},
	{"next batch lost", nextBatchLost, 0},

	{"lost pop: connection closed", pollResponseLost(loseResponse), everyRuntime},
	{"lost pop: error page of a proxy", pollResponseLost(badGateway), slow},
	{"lost pop: degraded response", pollResponseLost(degraded), slow},
	{"lost pop: aborted by a stop", stopAbortsResponse, everyRuntime},
	{"lost pop: release refused", releaseRefused, slow},
	{"lost pop: broker killed", brokerKilledDuringDelivery, slow},
	{"lost pop: up killed", upKilledDuringDelivery, everyRuntime | slow},

	{"late: ack response", slowAckResponse(false), everyRuntime},
	{"late: ack response and its repeat", slowAckResponse(true), slow},
	{"late: responses to shared acks", slowAckResponses(8, true), slow},
	{"late: responses in all lease slots", slowAckResponses(leaseSlots, false), slow},
	{"late: ack overtaken by its repeat", overtakenAck, slow},
	{"late: responses to renewals", slowRenewalResponses, slow},
	{"late: lease expires in transit", leaseExpiresInTransit, 0},

	{"unordered: slow jobs delay no other", slowJobs, 0},
	{"unordered: a failed job delays no other", failedJob, 0},
	{"unordered: only the poison job dies", poisonAmongJobs, slow},
	{"unordered: a whole batch fails", wholeBatchFails, 0},
	{"unordered: mixed results in a batch", mixedBatch, 0},
	{"unordered: commit after a failure", commitAfterFailure, 0},
	{"unordered: shutdown after a failure", shutdownAfterFailure, 0},
	{"unordered: limits", unorderedLimits, 0},
	{"failures and the last attempt", lastAttempt, 0},
	{"unordered: a handler holds its partition", heldPartition, 0},
	{"unordered: rate limit", queueRateLimit, 0},
	{"unordered: a rate limit is no backlog", rateLimitIsNoBacklog, slow},
	{"cancel: found by a renewal", cancelFoundByRenewal, 0},
	{"cancel: found by an ack or commit", cancelFoundBySettling, 0},
	{"cancel: another job of the lease", cancelOfAnotherJob, 0},
	{"backlog in one partition", backlogWarning, slow},
	{"backlog behind a failing message", backlogBehindFailure, slow},
	{"backlog behind a slow message", backlogBehindSlowMessage, slow},

	{"sharing: pushes", pushesShareRequests, everyRuntime},
	{"sharing: a bad push fails no other", badPushAmongOthers, 0},
	{"sharing: a cancelled push fails no other", cancelledPushAmongOthers, everyRuntime},
	{"sharing: push response lost", sharedPushResponseLost, 0},
	{"sharing: a push stays shared after 429", throttledPushStaysShared, 0},
	{"sharing: pushes with a delay or dedupUntil", delayedAndUniquePushesShareRequests, 0},
	{"sharing: pushes of different kinds", mixedPushesKeepTheirKinds, 0},
	{"sharing: delayed pushes within the free plan", delayedPushesWithinTheFreePlan, 0},
	{"sharing: a cancelled push is not sent again", cancelledPushIsNotSentAgain, 0},
	{"sharing: a cancelled push keeps its turn", cancelledPushKeepsItsTurn, 0},
	{"sharing: jobs and idle polls", jobsShareRequests, slow},
	{"sharing: no job waits for a worker", noJobWaitsForAWorker, 0},
	{"sharing: ordered partitions", sharedAcksKeepOrder, everyRuntime},
	{"sharing: a refused ack fails no other", refusedAckAmongOthers, 0},
	{"sharing: 429 and 413", sharingWithinLimits, 0},
	{"sharing: one lease per response", leasesIgnored, slow},
	{"sharing: killed broker and move", killedBrokerAndMove, slow},

	{"prefetch: slow jobs after quick ones", slowJobsAfterQuickOnes, everyRuntime},
	{"prefetch: stop", stopWithFullBuffer, 0},
	{"prefetch: pause and cancel", pauseAndCancelWithFullBuffer, 0},
	{"prefetch: hold", holdWithFullBuffer, 0},
	{"prefetch: blocked event loop", blockedLoopWithFullBuffer, slow},
	{"prefetch: cut off", cutOffWithFullBuffer, slow},
	{"prefetch: a slow job after quick ones is renewed", renewalAfterQuickJobs, slow},
	{"prefetch: a failed ack of finished jobs", backgroundAckFault(unavailable("none")), 0},
	{"prefetch: a throttled ack of finished jobs", backgroundAckFault(refuse(429, "rate_limited", 4*time.Second)), slow},
	{"prefetch: a silent ack of finished jobs", backgroundAckFault(hang), slow},
	{"prefetch: a stop acknowledges finished jobs", stopAmongQuickJobs, 0},
	{"prefetch: only the poison job dies", poisonAmongPrefetchedJobs, slow},
	{"prefetch: a returned job among many partitions", returnedJobsAmongPartitions, 0},
	{"prefetch: a backlog on free", backlogOnFree, 0},
	{"prefetch: an almost empty queue", noPrefetchFromAnAlmostEmptyQueue, 0},
	{"prefetch: no offer", noPrefetchWithoutAnOffer(fields{"unordered": true, "maxLeases": 100}), 0},

	{"connections: renewals and acks pass pushes", leaseRequestsPassPushes, everyRuntime},
	{"connections: acks are bounded", acksAreBounded, 0},
	{"connections: waiting calls time out", waitingCallsTimeOut, 0},
	{"connections: waiting calls outlast a slow server", waitingCallsOutlastSlowServer, slow},
	{"connections: silent during a renewal", silentDuringRenewal, everyRuntime},
	{"connections: silent during an ack", silentDuringAck, everyRuntime},
	{"fan-out on the free plan", fanOutOnFree, slow},
	{"fan-out in a handler with a delay", fanOutInHandler, slow},

	{"outage: database", jobsOutlastOutage("database_unavailable"), 0},
	{"outage: brokers", jobsOutlastOutage("broker_unavailable"), slow},
	{"outage: move", jobsOutlastOutage("cluster_moving"), slow},
	{"outage: errors of single acks", ackItemsFail, 0},
	{"outage: worker cut off", workerCutOff, 0},
	{"outage: batch taken over", batchTakenOver, 0},
	{"outage: batch pauses", outagePausesBatch(fields{"unordered": false}), 0},
	{"outage: batch of jobs pauses", outagePausesBatch(fields{"unordered": true, "maxBatch": 3}), slow},
	{"outage: batch paused at shutdown", shutdownWithPausedBatch, slow},
	{"outage: reports end", outageReportsEnd, slow},
	{"outage: shutdown", shutdownDuringOutage, slow},
	{"outage: degraded polls are logged", degradedPollsAreLogged, 0},
	{"no gateway: connections are closed", jobsOutlastGateway(closeConnection), everyRuntime | slow},
	{"no gateway: error page of a proxy", jobsOutlastGateway(badGateway), slow},
	{"no gateway: ordered batch", orderedBatchWithoutGateway, slow},
	{"no gateway: an ordered lease is released", releaseAfterOutage(fields{}, closeConnection), 0},
	{"no gateway: a silent job's lease is released", releaseAfterOutage(fields{"unordered": true, "maxBatch": 2}, hang), slow},
	{"no gateway: no release under a running handler", noReleaseUnderRunningHandler, slow},
	{"no gateway: silence", silentGateway, slow},
	{"no gateway: shutdown", shutdownWithoutGateway, slow},
	{"no gateway: shutdown after the lease", shutdownAfterExpiry, slow},

	{"delayed: every way to push", delayedPushes, everyRuntime},
	{"delayed: jobs and timers for one time keep their order", oneTimeKeepsOrder, 0},
	{"delayed: job actions", delayedJobActions, 0},
	{"delayed: retries", delayedPushRetries, 0},
	{"delayed: limits and refusals", delayedPushLimits, 0},
	{"unique: every way to push", uniqueJobs, 0},
	{"unique: concurrent calls keep their order", concurrentReplacesKeepOrder, everyRuntime},
	{"unique: a waiting call gives up", waitingWriteGivesUp, 0},
	{"unique: mistakes", uniqueJobsFailLoudly, 0},

	{"busy: waiting calls take one turn", waitingCallsTakeOneTurn, everyRuntime},
	{"busy: plain pushes overlap", plainPushesOverlap, 0},
	{"busy: a cancelled write is not sent again", cancelledWriteIsNotSentAgain, 0},
	{"busy: cancelled calls", cancelledCallsInATurn, everyRuntime},
	{"busy: refused puts", refusedPutsInATurn, 0},
	{"busy: key function", keyFunctionSharesTurns, 0},
	{"busy: commits keep their turns and warn once", commitsKeepTheirTurns, 0},
	{"busy: sequences of delayed jobs", delayedJobModel.check, 0},
	{"busy: sequences of unique jobs", uniqueJobModel.check, 0},
	{"busy: sequences of KV writes", keyModel.check, 0},
	{"busy: sequences of timers", timerModel.check, 0},

	{"timers", timers, everyRuntime},
	{"schedules", schedules, 0},
	{"job actions", jobActions, 0},
	{"key-value store", keyValue, 0},
	{"locks", locks, 0},
	{"dead letters", deadLetters, 0},
	{"queue settings", queueSettings, 0},
	{"a retention period takes effect alone", periodTakesEffectAlone, 0},
	{"load command", loadCommand, 0},
}

// These scenarios share one disruption of a server. Each calls disrupt and then restore, which wait for all others.
var (
	restartScenarios = []scenario{
		{"restart", restart, everyRuntime},
		{"defaults lose nothing", defaultsLoseNothing, slow},
	}
	outageScenarios = []scenario{
		{"buffered", buffered, 0},
		{"database outage", databaseOutage, slow},
	}
)

// sdk is a running driver.
type sdk struct {
	sdkdriver.Driver
	process *sdkdriver.Process
}

func (d *sdk) filter(list []scenario) []scenario {
	if !d.Partial || os.Getenv("QUEENGATE_TEST_SDKS_FULL") != "" {
		return list
	}
	return slices.DeleteFunc(slices.Clone(list), func(sc scenario) bool { return sc.flags&everyRuntime == 0 })
}

// isMain is true for one driver of each SDK. The others belong to the long group.
func isMain(d sdkdriver.Driver) bool { return d.Name == "go" || d.Name == "node" || d.Name == "python" }

// runConformance runs the scenarios of the long group, or those of the system group. Each driver has its own servers and core.
func runConformance(t *testing.T, long bool) {
	t.Parallel()
	for _, d := range sdkdriver.Drivers {
		if !long && !isMain(d) {
			continue
		}
		t.Run(d.Name, func(t *testing.T) {
			t.Parallel()
			runDriver(t, d, long)
		})
	}
}

func runDriver(t *testing.T, driver sdkdriver.Driver, long bool) {
	steady := newServer(t)
	d := startDriver(t, driver, steady)
	t.Cleanup(func() {
		if err := d.process.Close(); err != nil {
			t.Error(err)
		}
	})
	inGroup := func(list []scenario) []scenario {
		return slices.DeleteFunc(slices.Clone(d.filter(list)), func(sc scenario) bool {
			isLong := sc.flags&slow != 0 || !isMain(driver)
			return isLong != long
		})
	}
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { runScenarios(t, d, steady, inGroup(slices.Concat(scenarios, writeScenarios(driver)))) })
	restarting := newServer(t)
	running.Go(func() { runDisrupted(t, d, inGroup(restartScenarios), restarting, restarting.stop, restarting.start) })
	if list := inGroup(outageScenarios); len(list) > 0 {
		database := pgtest.NewServer(t, nil)
		runDisrupted(t, d, list, startServer(t, stack.Options{DSN: database.DSN()}), database.Stop, database.Start)
	}
}

// runScenarios runs a few scenarios at a time. It starts them from goroutines, because they mostly wait and -parallel would allow fewer.
func runScenarios(t *testing.T, d *sdk, server *server, list []scenario) {
	var running sync.WaitGroup
	defer running.Wait()
	slots := make(chan struct{}, slotsPerDriver)
	for _, sc := range list {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			t.Run(sc.name, func(t *testing.T) { sc.run(newSession(t, d, server)) })
		})
	}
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
	return &sdk{d, p}
}

// runDisrupted runs scenarios side by side, and each action once all of them have asked for it or ended.
func runDisrupted(t *testing.T, d *sdk, list []scenario, server *server, disrupt, restore func()) {
	var running, beforeDisruption, beforeRestore sync.WaitGroup
	defer running.Wait()
	disrupted, restored := make(chan struct{}), make(chan struct{})
	defer close(restored)
	for _, sc := range list {
		beforeDisruption.Add(1)
		beforeRestore.Add(1)
		first, second := sync.OnceFunc(beforeDisruption.Done), sync.OnceFunc(beforeRestore.Done)
		running.Go(func() {
			defer second()
			defer first()
			t.Run(sc.name, func(t *testing.T) {
				s := newSession(t, d, server)
				s.disrupt = func() { first(); <-disrupted }
				s.restore = func() { second(); <-restored }
				sc.run(s)
			})
		})
	}
	func() {
		defer close(disrupted)
		beforeDisruption.Wait()
		disrupt()
	}()
	beforeRestore.Wait()
	restore()
}
