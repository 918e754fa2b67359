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
	"github.com/queengate/queengate/migrations"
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
	pool := pgtest.New(t, migrations.Broker)
	writer, reader := serve(t, pool, nil), serveFrom(t, pool, slowLists{store.New(pool)}, nil)
	for n := 1; n <= 2; n++ {
		writer.one("q", fmt.Sprint(n))
		reader.wantInResponse("/resources/queues/q/depth?group=g", fmt.Sprintf(`"group":"g","pending":%d,`, n))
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
