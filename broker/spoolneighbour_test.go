package broker

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/spooling"
	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

// slowHashes blocks one tenant's reads of hashes until release is closed.
type slowHashes struct {
	*store.Store
	tenant  uuid.UUID
	release chan struct{}
}

func (s *slowHashes) Sidecar(ctx context.Context, read store.SidecarRead, each func(store.SidecarRow)) (store.Watermark, error) {
	if read.Tenant == s.tenant {
		select {
		case <-s.release:
		case <-ctx.Done():
		}
	}
	return s.Store.Sidecar(ctx, read, each)
}

// The neighbour has messages in the slow tenant's first batch, in later ones, and in later files.
func TestSpooledMessagesWaitForNoOtherTenantsLoad(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	m, pool, slow, neighbour := newMint(t), pgtest.Reused(t), uuid.New(), uuid.New()
	disk := openSpool(t, spool.Config{Dir: t.TempDir(), FileBytes: 50 << 10})
	want := map[uuid.UUID][]string{}
	for range 5 {
		var records [][]byte
		for _, tenant := range append(slices.Repeat([]uuid.UUID{slow}, 500), neighbour) {
			r := spooling.Record{
				Accepted: time.Now().Add(time.Duration(len(records)) * time.Millisecond), Tenant: tenant, Pair: store.Pair{Queue: "q", Partition: "a"},
				TransactionID: fmt.Sprint(len(want[tenant])), Payload: []byte("1"),
			}
			records, want[tenant] = append(records, r.Encode(nil)), append(want[tenant], r.TransactionID)
		}
		if err := disk.Append(records...); err != nil {
			t.Fatal(err)
		}
	}
	if disk.Stats().Files < 2 {
		t.Fatal("the spool has only one file")
	}
	db := &slowHashes{Store: store.New(pool), tenant: slow, release: make(chan struct{})}
	w := serveWith(t, pool, Deps{Store: db, Spool: disk}, m.tenancy)
	wantStored := func(tenant uuid.UUID) {
		t.Helper()
		var got []string
		for more := true; more; {
			p := w.pop("q/partition/a?batch=1000&autoAck=true&consumerGroup=g&subscriptionMode=all", m.headers(tenant, wire.AccessReadWrite)...)
			got, more = append(got, txns(p)...), len(p.Messages) > 0
		}
		if !slices.Equal(got, want[tenant]) {
			t.Errorf("got %v, want %v", got, want[tenant])
		}
	}

	testkit.Eventually(t, testkit.Patience, "the neighbour's messages", func() bool { return w.b.spool.MessagesOf(slow) > 0 && w.b.spool.MessagesOf(neighbour) == 0 })
	w.do("POST", pushUnspooled, items(item("q", "a", "direct")), m.headers(neighbour, wire.AccessReadWrite)...).want(t, 201)
	want[neighbour] = append(want[neighbour], "direct")
	wantStored(neighbour)
	if n := w.b.spool.MessagesOf(slow); n != 2500 {
		t.Errorf("the slow tenant has %d spooled messages", n)
	}

	close(db.release)
	w.drained()
	wantStored(slow)
	if got := disk.Stats().Settled; got != 2505 {
		t.Errorf("%d records were settled", got)
	}
}
