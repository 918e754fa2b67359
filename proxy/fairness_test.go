package proxy

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"reflect"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestAFetchBeyondTheParkedLimitReturnsWithoutWaiting(t *testing.T) {
	t.Parallel()
	const body = `{"entries":[{"queue":"q\"\u00e9","partition":7,"offset":3,"maxBytes":9},{"queue":"r","offset":0}],"maxWaitMs":30000,"minBytes":5}`
	want, err := wire.ScanFetch([]byte(body))
	if err != nil {
		t.Fatal(err)
	}
	for _, limit := range []int64{0, 2} {
		release := make(chan struct{})
		w := setup(t, options{broker: func(ctx *fasthttp.RequestCtx) {
			if r, _ := wire.ScanFetch(ctx.PostBody()); r.Waits() {
				<-release
			}
			ctx.SetBodyString(`{"entries":[]}`)
		}, contents: func(w *world) { w.cluster.Limits.MaxParkedPops = one(limit) }})
		var waiting []*wireConn
		for range limit {
			c := w.dial()
			c.send(w.post("/api/v1/fetch", body))
			waiting = append(waiting, c)
			if got := await(t, w.broker.seen); got.body != body {
				t.Errorf("within the limit, the broker got %s", got.body)
			}
		}
		w.ask(w.post("/api/v1/fetch", body)).want(t, 200)
		if got, err := wire.ScanFetch([]byte(await(t, w.broker.seen).body)); err != nil || got.Waits() || !reflect.DeepEqual(got.Entries, want.Entries) {
			t.Errorf("beyond the limit, the broker got %+v, %v", got, err)
		}
		if r := w.ask(w.head("GET", "/api/v1/pop/queue/q?wait=true")); r.StatusCode != 429 && r.StatusCode != 403 {
			t.Errorf("a poll beside the fetches got %d", r.StatusCode)
		}
		close(release)
		for _, c := range waiting {
			c.read().want(t, 200)
		}
		testkit.Eventually(t, testkit.Patience, "the slots are free", func() bool { return w.slots() == 0 })
	}
}

func TestOnlyCompressedAndLargeBodiesWaitForATurn(t *testing.T) {
	t.Parallel()
	w := setup(t, options{})
	turns := w.gateway.loads.BodyTurns
	var held []*fair.Turn[uuid.UUID]
	for turn := turns.Begin(w.cluster.ID, "held", 0, nil); turn != nil; turn = turns.Begin(w.cluster.ID, "held", 0, nil) {
		held = append(held, turn)
	}
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	_, _ = io.WriteString(z, aPush)
	z.Close()
	w.ask(w.push(aPush)).want(t, 201)
	compressed, large := w.dial(), w.dial()
	compressed.send(w.push(packed.String(), "Content-Encoding: gzip"))
	large.send(w.push(aPush + strings.Repeat(" ", largeBody)))
	testkit.Eventually(t, testkit.Patience, "both wait", func() bool { return turns.Stats().Waiting == 2 })
	for _, turn := range held {
		turn.End()
	}
	compressed.read().want(t, 201)
	large.read().want(t, 201)
}

func TestStateOperationsTakeFromTheKVWriteRate(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		rate float64
		ops  []int
		last int // status; the cycles before it pass
	}{
		"operations add up":           {0.001, []int{6, 4, 1}, 429},
		"a cycle above the burst":     {0.001, []int{500, 1}, 429},
		"a cycle without state":       {0.001, []int{10, 0}, 200},
		"a plan without any KV write": {0, []int{500, 500}, 200},
	} {
		w := setup(t, options{broker: func(ctx *fasthttp.RequestCtx) { ctx.SetBodyString(`{}`) }, contents: func(w *world) {
			w.cluster.Features = map[string]bool{"streams": true}
			w.cluster.Limits.KVWritesPerSecond, w.cluster.Limits.KVWritesBurst = one(c.rate), one(10.0)
		}})
		for i, n := range c.ops {
			ops := strings.TrimSuffix(strings.Repeat(`{"type":"delete","key":"k"},`, n), ",")
			r := w.ask(w.post("/streams/v1/cycle", fmt.Sprintf(`{"query_id":%q,"partition_id":%[1]q,"consumer_group":"g","state_ops":[%s]}`, uuid.NewString(), ops)))
			if last := i == len(c.ops)-1; last && r.StatusCode != c.last || !last && r.StatusCode != 200 {
				t.Errorf("%s, cycle %d: %d %s", name, i, r.StatusCode, r.body)
			}
		}
	}
}
