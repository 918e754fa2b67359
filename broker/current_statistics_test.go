package broker

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// slowLists makes every tenant large, and its depth and list of queues slow enough to be kept for 15 seconds.
type slowLists struct{ *store.Store }

func (slowLists) TenantHasRows(context.Context, uuid.UUID, int64) (bool, error) { return true, nil }

func (s slowLists) Queues(ctx context.Context, tenant uuid.UUID, f store.ResourceFilter) ([]store.Summary, error) {
	defer time.Sleep(300 * time.Millisecond)
	return s.Store.Queues(ctx, tenant, f)
}

func (s slowLists) EachDepth(ctx context.Context, q *store.Queue, group string, full int, each func(store.PartitionDepth)) (bool, error) {
	defer time.Sleep(300 * time.Millisecond)
	return s.Store.EachDepth(ctx, q, group, full, each)
}

func TestALargeTenantSeesItsDepthAndNewQueuesThroughAnotherBroker(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool := pgtest.Reused(t)
	writer, reader := serve(t, pool, nil), serveFrom(t, pool, slowLists{store.New(pool)}, nil)
	for n := 1; n <= 2; n++ {
		writer.one("q", fmt.Sprint(n))
		reader.wantInResponse("/resources/queues/q/depth?group=g", fmt.Sprintf(`"group":"g","pending":%d,`, n))
		reader.wantInResponse("/resources/queues/q/depth", fmt.Sprintf(`"group":"__QUEUE_MODE__","pending":%d,`, n))
	}
	wantListed := func(queue string, reused bool) {
		t.Helper()
		list := reader.do("GET", "/api/v1/resources/queues", "").want(t, 200)
		if age := list.header.Get("Age"); !strings.Contains(list.body, `"name":"`+queue+`"`) || (age != "") != reused {
			t.Errorf("got Age %q and %s, want the queue %s and reused=%v", age, list.body, queue, reused)
		}
	}
	wantListed("q", false)
	writer.one("q", "3")
	wantListed("q", true)
	writer.one("second", "1")
	wantListed("second", false)
	writer.do("DELETE", "/api/v1/resources/queues/second", "").want(t, 200)
	writer.one("third", "1")
	wantListed("third", false)
}

func TestALargeTenantsDepthOfSeveralGroupsIsReused(t *testing.T) {
	t.Parallel()
	pool := pgtest.Reused(t)
	w := serveFrom(t, pool, slowLists{store.New(pool)}, nil)
	w.one("q", "1")
	w.pop("q?consumerGroup=g&subscriptionMode=all&wait=false")
	for _, reused := range []bool{false, true} {
		depth := w.do("GET", "/api/v1/resources/queues/q/depth", "").want(t, 200)
		if age := depth.header.Get("Age"); (age != "") != reused {
			t.Errorf("got Age %q and %s, want reused=%v", age, depth.body, reused)
		}
	}
}

func TestBothListsOfQueuesAreReusedUntilAQueueIsCreated(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool := pgtest.Reused(t)
	w := serveFrom(t, pool, slowLists{store.New(pool)}, nil)
	const status, filtered = "/api/v1/status/queues", "/api/v1/resources/queues?namespace=shop"
	w.one("other", "1")
	w.do("GET", status, "").want(t, 200)
	w.do("GET", filtered, "").want(t, 200) // empty
	w.one("shop.mail", "1")
	for _, path := range []string{status, filtered} {
		for _, reused := range []bool{false, true} {
			list := w.do("GET", path, "").want(t, 200)
			if age := list.header.Get("Age"); !strings.Contains(list.body, "shop.mail") || (age != "") != reused {
				t.Errorf("%s: got Age %q and %s, want the new queue and reused=%v", path, age, list.body, reused)
			}
		}
	}
}
