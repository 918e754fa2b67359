package broker

import (
	"fmt"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

const returnUnstarted = `"status":"retry","unstarted":true`

// prefetching starts a broker with ten jobs. It returns the first, whose pop has brought the offer.
func prefetching(t *testing.T) (*world, message) {
	t.Helper()
	w := setup(t, nil)
	w.unordered()
	w.pushNumbered("p", 10)
	got := w.pop("q?leases=1")
	if !got.Prefetch {
		t.Fatalf("a full response does not offer prefetching: %+v", got)
	}
	return w, got.Messages[0]
}

// wantJob pops one job, and checks it and its charge.
func (w *world) wantJob(query, id string, attempt, charged int) message {
	w.t.Helper()
	got, billed := w.popBilled("/queue/q?" + query)
	if len(got) != 1 || got[0].TransactionID != id || got[0].DeliveryAttempt != attempt || billed != charged {
		w.t.Fatalf("%s: got %+v, charged %d; want attempt %d of %s, charged %d", query, got, billed, attempt, id, charged)
	}
	return got[0]
}

func TestOnlyAFullResponseOffersPrefetching(t *testing.T) {
	t.Parallel()
	w, first := prefetching(t)
	next := decode[withNext](t, w.completeAll("next=true&queue=q&leases=1&prefetch=3", first))
	w.wantLeases(next.popped, 4, 1)
	if plain := w.pop("q"); !next.Prefetch || plain.Prefetch {
		t.Errorf("offered after a full ack: %t; after a pop without leases: %t", next.Prefetch, plain.Prefetch)
	}
	if short := w.pop("q?prefetch=5"); len(short.Messages) != 4 || short.Prefetch {
		t.Errorf("got %+v, want the last four jobs and no offer", short)
	}
	w.wantLeases(w.pop("q?prefetch=5&wait=true&timeout=90000"), 0, 1) // it does not wait

	w.pushNumbered("many", 200)
	if capped := w.pop("q?leases=100&prefetch=100"); len(capped.Messages) != maxLeasesPerPop || !capped.Prefetch {
		t.Errorf("got %d leases and the offer %t, want all that a response holds", len(capped.Messages), capped.Prefetch)
	}
}

func TestQueuesThatRuleOutPrefetching(t *testing.T) {
	t.Parallel()
	for _, options := range []string{
		`"unordered":false`, `"unordered":true,"rateLimit":"100/s"`, `"unordered":true,"maxLeases":100`, `"unordered":true,"maxBatch":2`,
		`"unordered":true,"maxDeliveries":1`, `"unordered":true,"maxDeliveries":2`,
	} {
		t.Run(options, func(t *testing.T) {
			t.Parallel()
			w := setup(t, nil)
			w.configure(`{"queue":"q","options":{` + options + `}}`)
			for _, partition := range []string{"a", "b", "c"} {
				w.pushNumbered(partition, 2)
			}
			first := w.wantLeases(w.pop("q?batch=1&leases=1"), 1, 1)
			next := decode[withNext](t, w.completeAll("next=true&queue=q&batch=1&prefetch=2", first...))
			got := w.pop("q?batch=1&leases=1&prefetch=2")
			if len(next.Messages) > 0 || len(got.Messages) != 1 || got.Prefetch {
				t.Errorf("without a free worker: %+v; with one: %+v", next, got)
			}
		})
	}
}

func TestAReturnedJobUsesNoAttemptAndIsChargedOnce(t *testing.T) {
	t.Parallel()
	w, _ := prefetching(t)
	job := w.wantJob("prefetch=1", "p1", 1, 1)
	w.b.leases.Clear() // as a pause does; another broker would not know the lease either
	w.mustSucceed("/api/v1/ack", ackJSON(job, returnUnstarted))
	w.wantJobCounts("", wire.JobCounts{Waiting: 9, Running: 1})
	w.wantLeases(w.pop("q?prefetch=1"), 0, 1) // it waits for a free worker

	again := w.wantJob("leases=1", "p1", 1, 0)
	w.wantPlain(w.do("POST", "/api/v1/ack", ackJSON(job, returnUnstarted)), false) // a late repeat

	// A client gains nothing by returning a job that it has not prefetched.
	w.mustSucceed("/api/v1/ack", ackJSON(again, returnUnstarted))
	w.wantJob("leases=1", "p2", 1, 1)
	w.wantJob("leases=1", "p1", 2, 0)
}

func TestRetriesArePrefetchedButNoJobWhoseLeaseHasExpired(t *testing.T) {
	t.Parallel()
	w, first := prefetching(t)
	w.mustSucceed("/api/v1/ack", ackJSON(first, `"status":"failed","delayMs":0`))
	retry := w.wantJob("prefetch=1", "p0", 2, 0)
	w.mustSucceed("/api/v1/ack", ackJSON(retry, returnUnstarted))
	w.mustSucceed("/api/v1/ack", ackJSON(w.wantJob("leases=1", "p1", 1, 1), `"status":"completed"`))
	if m := w.wantJob("leases=1", "p0", 2, 0); m.Failures != 1 {
		t.Errorf("the returned retry has %d failures, want 1", m.Failures)
	}

	w.makeSpansDue()
	if got := w.pop("q?prefetch=5"); got.IDs() != "p2" || got.Prefetch {
		t.Errorf("got %+v, want only the new job whose turn it is, and no offer", got)
	}
	if got := w.pop("q?leases=1&prefetch=1"); got.IDs() != "p0 p3" {
		t.Errorf("got %s, want the expired job for the free worker", got.IDs())
	}
}

func TestAJobThatNeedsAFreeWorkerIsNextAmongManyPartitions(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.unordered()
	for i := range 20 {
		w.pushNumbered(fmt.Sprint("p", i, "-"), 10)
	}
	w.pop("q?leases=1")
	job := w.pop("q?prefetch=1").Messages[0]
	w.mustSucceed("/api/v1/ack", ackJSON(job, returnUnstarted))
	for pops := 0; w.pop("q?prefetch=4").Prefetch; pops++ {
		if pops == 5 {
			t.Fatal("the offer has outlasted a turn of every partition")
		}
	}
	if got := w.pop("q?prefetch=4"); got.Prefetch {
		t.Errorf("another worker still gets an offer: %+v", got)
	}
	w.wantJob("leases=1", job.TransactionID, 1, 0)
	if got := w.pop("q?prefetch=4"); !got.Prefetch {
		t.Errorf("the offer does not return: %+v", got)
	}
}

func TestBehindAGatewayTheOfferNeedsItsHeader(t *testing.T) {
	t.Parallel()
	m := newMint(t)
	w, gateway := setup(t, m.tenancy), m.headers(uuid.New(), wire.AccessAdmin)
	w.do("POST", "/api/v1/configure", `{"queue":"q","options":{"unordered":true}}`, gateway...).want(t, 200)
	w.push(`{"items":[{"queue":"q","payload":1},{"queue":"q","payload":2},{"queue":"q","payload":3}]}`, gateway...)
	if got := w.pop("q?leases=1", gateway...); len(got.Messages) != 1 || got.Prefetch {
		t.Errorf("without the header: %+v", got)
	}
	if got := w.pop("q?leases=1&prefetch=1", append(gateway, wire.HeaderPrefetch, "true")...); len(got.Messages) != 2 || !got.Prefetch {
		t.Errorf("with the header: %+v", got)
	}
}

func TestInvalidPrefetchingIsRefused(t *testing.T) {
	t.Parallel()
	w, job := prefetching(t)
	w.do("GET", "/api/v1/pop/queue/q?prefetch=-1", "").want(t, 400)
	for _, members := range []string{`"unstarted":true`, `"status":"failed","unstarted":true`, returnUnstarted + `,"delayMs":5`} {
		w.do("POST", "/api/v1/ack", ackJSON(job, members)).want(t, 400)
	}
}
