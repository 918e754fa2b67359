//go:build system && long

package conformance

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestCeleryScenarios(t *testing.T) {
	// Not parallel, because its subtests are: see stack.ReserveCore.
	server := newServer(t)
	run := func(name string, limits fields, prepare func(a *celeryApp, cluster string)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := fmt.Sprint("celery-", serial.Add(1))
			app := newCeleryApp(t, server, server.newCluster(t, cluster, "local", limits))
			if prepare != nil {
				prepare(app, cluster)
			}
			app.scenario(name)
		})
	}
	restricted := func(only fields, scopes ...string) func(*celeryApp, string) {
		return func(a *celeryApp, cluster string) {
			var created struct{ Key string }
			server.admin(a.T, "/clusters/"+cluster+"/keys", fields{"name": "restricted", "scopes": scopes, "only": only}, &created)
			a.key = created.Key
		}
	}

	for _, name := range []string{
		"Pools.threads", "Pools.gevent", "Pools.beat", "Pools.guide", "Messages.single_gets",
		"Messages.arguments_arrive_exactly", "Messages.bad_ones_become_dead_letters", "Messages.routing", "Messages.events", "Messages.purge",
		"Settings.warnings", "Settings.mistakes", "Settings.without_the_import", "Settings.connections_leave_nothing_behind",
		"Results.sizes", "Results.expiry_and_compression", "Results.chords", "Results.redelivered_chord_members", "Delays.list_revoke_and_run_now",
		"Leases.killed_worker", "Leases.warm_shutdown", "Leases.cold_shutdown", "Leases.lost_lease", "Leases.cancelled_job",
		"Leases.busy_worker_keeps_no_task", "Leases.queues_take_turns", "Leases.forked_child_keeps_no_poll_open",
	} {
		run(name, fields{}, nil)
	}
	run("Delays.beyond_the_horizon", fields{"timer_horizon_s": 2}, nil)
	run("Delays.beyond_the_timer_quota", fields{"max_timers": 1}, nil)
	run("Pools.tls", fields{}, func(a *celeryApp, _ string) {
		credentials := server.stack.Up.Credentials
		a.url, a.env = credentials.GatewayHTTPSURL, append(a.env, "CA_FILE="+credentials.CAFile)
	})
	both, one := []string{"celery", "celery.broadcast"}, []string{"celery"}
	run("Settings.restricted_key", fields{}, restricted(fields{"produce": both, "consume": both, "kv": []string{"celery-results"}}, "produce", "consume", "read"))
	run("Settings.key_for_one_queue", fields{}, restricted(fields{"produce": one, "consume": one}, "produce", "consume"))
	run("Settings.rate_limits", fields{"max_req_per_sec": 10, "req_burst": 10, "max_msgs_per_sec": 3, "msgs_burst": 3}, wantRateLimited)
	run("Results.polling", fields{}, wantFewReads)
	run("Leases.failed_reply", fields{}, refuseReplies)
	run("Leases.lease_given_up", fields{}, wantNoReleaseAfterSilence)
	run("Settings.waiting_sender", fields{"max_msgs_per_sec": 1, "msgs_burst": 1}, nil)
	for _, name := range []string{"Results.progress", "Results.chord_members_take_few_requests", "Results.parents_are_checked_together"} {
		run(name, fields{}, func(a *celeryApp, _ string) { a.allowFaults() })
	}
}

func TestCeleryFaults(t *testing.T) {
	// Not parallel, because its subtests are: see stack.ReserveCore.
	server := newServer(t)
	run := func(name, pool string, limits fields) {
		t.Run(name+"_"+pool, func(t *testing.T) {
			t.Parallel()
			app := newCeleryApp(t, server, server.newKey(t, limits))
			app.env = append(app.env, "POOL="+pool)
			app.allowFaults()
			app.unittest(name)
		})
	}
	for _, name := range []string{
		"sends", "acks", "renewals", "start_markers", "long_delays", "repeated_delays", "events", "purges", "new_queues", "states", "chords", "changing_chords",
	} {
		run("writes.Writes."+name, "prefork", fields{})
	}
	all := []string{"prefork", "threads", "gevent", "solo"}
	for name, pools := range map[string][]string{
		"blocking_tasks": all, "prefetched_tasks": all, "ack_without_response": all, "shutdown_during_the_ack": all,
		"healthy_tasks_need_no_marker": {"prefork", "gevent"}, "cancel_during_the_ack": {"prefork", "threads"},
		"crashing_task": {"solo"}, "rate_limited_ack": {"gevent"}, "ack_that_never_arrives": {"prefork"},
		"replaced_children": {"prefork"}, "worker_error_during_the_ack": {"prefork"}, "shared_renewals": {"prefork"},
		"shutdown_without_a_gateway": {"prefork"},
	} {
		for _, pool := range pools {
			run("starts.Starts."+name, pool, fields{})
		}
	}
	run("starts.Starts.lost_response_without_kv", "prefork", fields{"kv_max_rows": 0})
}

// steps sets the functions that the scenario's calls of harness_step run, one for each call.
func (a *celeryApp) steps(steps ...func()) {
	var calls atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { steps[calls.Add(1)-1]() }))
	a.Cleanup(server.Close)
	a.env = append(a.env, "STEP_URL="+server.URL)
}

func wantRateLimited(a *celeryApp, _ string) {
	p := a.recordRequests()
	a.steps(func() {
		if !slices.ContainsFunc(p.requests(""), func(x exchange) bool { return x.status == http.StatusTooManyRequests }) {
			a.Error("no request got 429")
		}
	})
}

func refuseReplies(a *celeryApp, _ string) {
	p := a.recordRequests()
	a.steps(func() {
		p.inject("/push", always, func(x *exchange, forward func()) {
			if strings.Contains(x.body, `"partition":"reply.`) {
				unavailable("none")(x, forward)
			} else {
				forward()
			}
		})
	})
}

func wantNoReleaseAfterSilence(a *celeryApp, _ string) {
	p := a.recordRequests()
	p.lengthenLeases(5 * time.Second)
	p.inject("/lease", always, hang)
	a.steps(func() {
		if slices.ContainsFunc(p.requests("/ack"), func(x exchange) bool { return strings.Contains(x.body, `"retry"`) }) {
			a.Error("a running task was released")
		}
	})
}

func wantFewReads(a *celeryApp, _ string) {
	p := a.recordRequests()
	a.steps(func() {
		keys := 0
		for _, x := range p.requests("/kv") {
			keys += strings.Count(x.body, "celery-task-meta-")
		}
		if keys == 0 || keys > 170 {
			a.Errorf("waiting for three seconds read %d keys, want about 50 per second at most", keys)
		}
	})
}

func TestIdleCeleryWorkerFitsTheFreePlan(t *testing.T) {
	t.Parallel()
	server := newServer(t)
	var tenant struct {
		Key string `json:"api_key"`
	}
	server.admin(t, "/bootstrap", fields{"tenant_slug": "idle", "plan": "free", "cell": "local"}, &tenant)
	app := newCeleryApp(t, server, tenant.Key)
	p := app.recordRequests()
	app.steps(func() {
		before, pushes := len(p.requests("")), len(p.requests("/push"))
		time.Sleep(time.Minute)
		all := p.requests("")
		requests, parked := len(all)-before, len(slices.DeleteFunc(all, func(x exchange) bool { return !x.ended.IsZero() }))
		t.Logf("%d requests in a minute, %d parked polls", requests, parked)
		if requests > 6 || parked > 2 || len(p.requests("/push")) > pushes {
			t.Error("want only two polls of 25 seconds at a time, for tasks and for remote control")
		}
	})
	app.scenario("Settings.idle_worker")
}

func TestCeleryTasksOutlastADatabaseOutage(t *testing.T) {
	t.Parallel()
	database := pgtest.NewServer(t, nil)
	server := startServer(t, stack.Options{DSN: database.DSN()})
	app := newCeleryApp(t, server, server.key)
	app.steps(database.Stop, database.Start)
	app.scenario("Leases.database_outage")
}
