package broker

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

const pushUnspooled = "/api/v1/push?spool=false"

// refusedUnspooled expects a 503 whose body has all of the texts.
func (w *world) refusedUnspooled(txn string, texts ...string) {
	w.t.Helper()
	a := w.do("POST", pushUnspooled, items(item("q", "a", txn)))
	for _, text := range texts {
		if a.status != 503 || !strings.Contains(a.body, text) {
			w.t.Errorf("%s: got %d %s, want 503 with %s", txn, a.status, a.body, text)
		}
	}
}

func TestSpoolFalseRefusesWhatWouldBeBuffered(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, cable, _ := setupWithSpool(t, nil)
	const none = `"outcome":"none"`
	w.do("POST", pushUnspooled, items(item("q", "a", "1"))).want(t, 201)
	for _, query := range []string{"spool=0", "spool=", "spool", "spool=false&spool=true", "spool=false&spoolUnordered=1"} {
		w.do("POST", "/api/v1/push?"+query, items(item("q", "a", query))).want(t, 400)
	}

	w.do("POST", "/api/v1/system/maintenance", `{"enabled":true}`).want(t, 200)
	w.refusedUnspooled("maintenance", none, `"maintenance"`)
	w.do("POST", "/api/v1/system/maintenance", `{"enabled":false}`).want(t, 200)

	cable.pull()
	w.refusedUnspooled("start of the outage", "database_unavailable")
	testkit.Eventually(w.t, testkit.Patience, "the outage to be noticed", w.b.databaseLost)
	w.refusedUnspooled("outage", none, "database_unavailable")
	w.do("POST", "/api/v1/push", "{"+itemsWithRules("unique/started")+"}").want(t, 503) // dedupUntil implies it
	if n := w.b.spool.Messages(); n != 0 {
		t.Errorf("%d messages are in the spool", n)
	}
	cable.plugIn()
	testkit.Eventually(w.t, testkit.Patience, "direct pushes", func() bool { return w.do("POST", pushUnspooled, items(item("q", "a", "2"))).status == 201 })
	if d := cmp.Diff([]string{"1", "2"}, w.all("q", "a")); d != "" {
		t.Error(d)
	}
}

func TestOnlyKnownUnorderedQueuesAreBufferedOnRequest(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool, cable := plug(t)
	// With a mesh, the broker polls the change feed only on request.
	w := serveWith(t, pool, Deps{Store: store.New(pool), Spool: openSpool(t, spool.Config{Dir: t.TempDir()}), Mesh: emptyMesh{}}, nil)
	push := "/api/v1/push?" + wire.SpoolUnordered.Query()
	for _, queue := range []string{"jobs", "recreated"} {
		w.do("POST", "/api/v1/configure", `{"queue":"`+queue+`","options":{"unordered":true}}`).want(t, 200)
	}
	w.do("POST", push, items(item("recreated", "a", "0"))).want(t, 201)
	w.do("DELETE", "/api/v1/resources/queues/recreated", "").want(t, 200)
	pushToAll := func(partition string) {
		w.do("POST", push, items(item("jobs", partition, "1"), item("ordered", partition, "1"), item("recreated", partition, "1"))).want(t, 201)
	}
	pushToAll("a")
	version := w.b.names.Version()
	w.b.feed.RequestPoll()
	testkit.Eventually(t, testkit.Patience, "the feed to report the new queues", func() bool {
		return w.b.names.ChangedSince(DefaultTenant, version)
	})
	pushToAll("b") // a new partition makes the broker look its queue up again

	cable.pull()
	w.b.feed.RequestPoll()
	testkit.Eventually(t, testkit.Patience, "the outage to be noticed", w.b.feed.Failing)
	// An expired entry stays usable for a short time. The broker must know the queue in a long outage too.
	inAnHour := time.Now().Add(time.Hour)
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(inAnHour))
		for queue, want := range map[string]bool{"jobs": true, "ordered": false, "recreated": false, "unknown": false} {
			if got := w.b.names.Unordered(DefaultTenant, queue); got != want {
				t.Errorf("after an hour, %s is known to be unordered: %t, want %t", queue, got, want)
			}
		}
	})
	if a := w.do("POST", push, items(item("jobs", "new partition", "2"))); a.status != 201 || !strings.Contains(a.body, "buffered") {
		t.Errorf("got %d %s, want a buffered push", a.status, a.body)
	}
	for _, queue := range []string{"ordered", "recreated", "unknown"} {
		w.do("POST", push, items(item(queue, "a", "2"))).want(t, 503)
		w.do("POST", push, items(item("jobs", "a", "3"), item(queue, "a", "3"))).want(t, 503)
	}
	if n := w.b.spool.Messages(); n != 1 {
		t.Errorf("%d messages are in the spool, want 1", n)
	}
}

func TestSpoolFalseReportsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	pool := pgtest.Reused(t)
	db := &forgetful{Store: store.New(pool)}
	w := serveWith(t, pool, Deps{Store: db, Spool: openSpool(t, spool.Config{Dir: t.TempDir()})}, nil)
	db.lost.Store(1)
	w.refusedUnspooled("1", `"outcome":"unknown"`)
	w.do("POST", pushUnspooled, items(item("q", "a", "1"), item("q", "a", "2"))).want(t, 201)
	if d := cmp.Diff([]string{"1", "2"}, w.all("q", "a")); d != "" {
		t.Error(d)
	}
}
