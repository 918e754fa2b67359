//go:build compat

package e2e

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/queengate/queengate/internal/testkit"
)

// recordResponses reads some paths and returns a check that they still show the same. New members are allowed.
func recordResponses(t *testing.T, api adminClient, paths ...string) (check func()) {
	before := map[string]any{}
	for _, path := range paths {
		before[path] = decode[any](t, api.get(path).body)
	}
	return func() {
		t.Helper()
		for path, want := range before {
			if diff := cmp.Diff(want, projectOnto(want, decode[any](t, api.get(path).body))); diff != "" {
				t.Errorf("%s (-before +after):\n%s", path, diff)
			}
		}
	}
}

// writePause pauses a group after its first message. The returned check resumes it.
func writePause(c *movable) (check func(*movable)) {
	t := c.t
	const group, next = "/api/v1/consumer-groups/senders/queues/mail", "subscriptionMode=all&batch=1&autoAck=true&consumerGroup="
	wantNext := func(c *movable, name, id string) {
		t.Helper()
		c.api.get("/api/v1/pop/queue/mail?wait=true&timeout=50000&"+next+name).has(`{"messages":[{"transactionId":%q}]}`, id)
	}
	pausedAt := func(c *movable) any {
		for _, g := range decode[[]m](t, c.api.get("/api/v1/consumer-groups").body) {
			if g["name"] == "senders" && g["state"] == "Paused" {
				return g["pausedAt"]
			}
		}
		return nil
	}
	c.push(t, items("mail", "p", "m", 2))
	wantNext(c, "senders", "m-0")
	c.api.want(200, "POST "+group+"/pause", nil)
	before := pausedAt(c)

	return func(c *movable) {
		if got := pausedAt(c); got == nil || got != before {
			t.Errorf("the group is paused since %v, want %v", got, before)
		}
		wantNext(c, "others", "m-0")
		c.api.want(204, "GET /api/v1/pop/queue/mail?wait=true&timeout=200&"+next+"senders", nil)
		c.api.want(200, "POST "+group+"/resume", nil)
		wantNext(c, "senders", "m-1")
	}
}

// The release leaves running, finished, waiting and new jobs, and a paused group. They survive an upgrade and an export.
func TestReleasedSpansAndPausesAreKept(t *testing.T) {
	forReleases(t, 4, releasedSpansAndPausesAreKept)
}

func releasedSpansAndPausesAreKept(t *testing.T, rel release) {
	s := startReleasedCells(t, rel)
	c := s.newMovable(t)
	running, checkPause := c.startJobs(), writePause(c)
	const options = `{"unordered":true,"maxBatch":3,"maxLeases":2}`
	c.api.want(200, "POST /api/v1/configure", `{"queue":"batches","options":`+options+`}`)
	var heartbeat int64 // from before the upgrade, in microseconds
	check := func(c *movable, cell string, want jobTimes) {
		c.api.awaitStatus(200, "GET /api/v1/resources/queues/batches")
		c.api.get("/api/v1/resources/queues/batches").has(`{"options":%s}`, options)
		got, latest := c.jobTimes(cell), want.expiry
		if heartbeat != 0 {
			latest += got.now - heartbeat // a slow restart is an outage, which extends the lease
		}
		if got.expiry < want.expiry || got.expiry > latest || got.retry != want.retry {
			t.Errorf("the jobs in %s have the times %+v, want %+v", cell, got, want)
		}
		c.finishJobs(cell, running)
		checkPause(c)
	}

	times := c.jobTimes("local")
	check(s.exportToToday(rel, c), "second", times)

	if rel.format() >= 6 {
		noError(t, s.cells["local"].QueryRow(t.Context(), "SELECT (extract(epoch FROM written_at) * 1e6)::bigint FROM queen.heartbeat").Scan(&heartbeat))
	}
	times = c.jobTimes("local") // the export has extended the lease
	s.upgrade()
	check(c, "local", times)
}

func TestReleasedRestrictionsAreKept(t *testing.T) { forReleases(t, 4, releasedRestrictionsAreKept) }

func releasedRestrictionsAreKept(t *testing.T, rel release) {
	s, upgrade := upgradable(t, rel, nil)
	c, op := s.newCluster(t, ""), s.asOperator(t)
	keys, issuers := "/clusters/"+c.slug+"/keys", "/tenants/"+c.slug+"/issuers"
	stored := c.restrictedKey(t)
	const rules = `[{"claim":"team","value":"a","roles":["consumer"],"only":` + teamOnly + `}]`
	op.want(200, "PUT "+issuers+"/ci", `{"issuer":"https://id.test","audience":"q","rules":`+rules+`}`)
	c.push(t, items("in.a", "p", "a", 2))

	upgrade()
	op.get(issuers).has(`{"items":[{"rules":%s}]}`, rules)
	wantRestricted := func(secret string) {
		team := op.with(key(secret))
		team.want(201, "POST /api/v1/push", items("out", "p", uniqueSlug(), 1))
		team.want(403, "POST /api/v1/push", items("in.a", "p", "b", 1))
		team.want(200, "GET /api/v1/pop/queue/in.a?wait=true&batch=1&autoAck=true", nil)
		team.want(403, "GET /api/v1/pop/queue/out", nil)
		team.want(200, "PUT /api/v1/kv/team/k", m{"value": 1, "forever": true})
		team.want(403, "PUT /api/v1/kv/other/k", m{"value": 1, "forever": true})
		team.want(403, listQueues, nil)
	}
	wantRestricted(stored.text("key"))
	rotated := op.want(201, "POST "+keys+"/"+stored.text("id")+"/rotate", m{})
	rotated.has(`{"scopes":["consume","produce","read","read:payload"],"only":%s}`, teamOnly)
	wantRestricted(rotated.text("key"))
}

func TestReleasedSchedulesAreKept(t *testing.T) { forReleases(t, 4, releasedSchedulesAreKept) }

// The release pushes one tick and today's program the next. A second schedule stays paused.
func releasedSchedulesAreKept(t *testing.T, rel release) {
	s, upgrade := upgradable(t, rel, nil)
	c := s.newCluster(t, `{"max_schedules":2}`)
	api := s.asOperator(t).with(key(c.full))
	const payload = `{"n":12345678901234567890,"text":"ü"}`
	const config = `{"queue":"q","partition":"p","cron":"30 2 * * *","timezone":"Asia/Tokyo","payload":` + payload + `}`
	first := time.Date(2025, 1, 1, 17, 30, 0, 0, time.UTC)
	setScheduleClock(t, s.db, first.Add(-time.Hour))
	api.want(200, "POST /api/v1/configure", m{"queue": "q", "options": m{"dedupWindowSeconds": 0}}) // so that a repeated tick shows
	api.want(200, "PUT "+schedulesPath+"/nightly", config)
	api.want(200, "PUT "+schedulesPath+"/paused", config)
	api.want(200, "POST "+schedulesPath+"/paused/pause", nil)
	wantTick := func(at time.Time) {
		t.Helper()
		setScheduleClock(t, s.db, at)
		testkit.Eventually(t, time.Minute, "the tick to be pushed", func() bool {
			return hasSchedules(t, s.db, `(last_result->>'tick')::timestamptz = $1 AND last_result->>'status' = 'pushed'`, at)
		})
		got, id := c.pop(t, "q", "batch=10&autoAck=true&wait=true").Messages, "schedule:nightly:"+at.Format(time.RFC3339)
		if len(got) != 1 || got[0].TransactionID != id || got[0].Partition != "p" || string(got[0].Data) != payload {
			t.Fatalf("got %+v, want only %s", got, id)
		}
	}
	wantTick(first)
	checkSchedules := recordResponses(t, api, schedulesPath, schedulesPath+"/nightly", schedulesPath+"/paused")

	upgrade()
	checkSchedules()
	wantTick(first.AddDate(0, 0, 1))
	api.get(schedulesPath + "/paused").has(`{"paused":true,"lastResult":null}`)
	api.want(403, "PUT "+schedulesPath+"/third", config).has(`{"code":"quota_exceeded"}`)
}
