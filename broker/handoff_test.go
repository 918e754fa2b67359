package broker

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/mesh"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

// observedStore counts how claims reach the database, and lets a test act before a push and around a registration.
type observedStore struct {
	*store.Store
	inPush, candidates, blobs atomic.Int64
	beforePush                atomic.Pointer[func() error]
	beforeRegister            atomic.Pointer[func()]
	afterRegister             atomic.Pointer[func()]
}

func (s *observedStore) PushBundle(ctx context.Context, segs []store.Segment) ([]store.PushVerdict, error) {
	s.inPush.Add(int64(len(segs[0].Claims)))
	if f := s.beforePush.Swap(nil); f != nil {
		if err := (*f)(); err != nil {
			return nil, err
		}
	}
	return s.Store.PushBundle(ctx, segs)
}

func (s *observedStore) ClaimBundle(ctx context.Context, claims []store.Claim) ([][]store.Claimed, error) {
	all, err := s.Store.ClaimBundle(ctx, claims)
	for _, v := range slices.Concat(all...) {
		s.candidates.Add(1)
		if len(v.Segments) > 0 && v.Segments[0].Blob != nil {
			s.blobs.Add(1)
		}
	}
	return all, err
}

func (s *observedStore) Register(ctx context.Context, tenant uuid.UUID, group, queue string, seed store.Seed) (bool, error) {
	if f := s.beforeRegister.Swap(nil); f != nil {
		(*f)()
	}
	if f := s.afterRegister.Swap(nil); f != nil {
		defer (*f)()
	}
	return s.Store.Register(ctx, tenant, group, queue, seed)
}

// noPeers is a mesh without other brokers.
type noPeers struct{}

func (noPeers) Run(ctx context.Context, _ mesh.Handler) error { <-ctx.Done(); return nil }
func (noPeers) Broadcast(mesh.Kind, []byte)                   {}
func (noPeers) Stats() mesh.Stats                             { return mesh.Stats{} }

// observe starts a broker that does not read the change feed, so nothing but the test invalidates its caches.
func observe(t *testing.T) (*world, *observedStore) {
	t.Helper()
	pool := pgtest.Reused(t)
	db := &observedStore{Store: store.New(pool)}
	return serveWith(t, pool, Deps{Store: db, Mesh: noPeers{}}, nil), db
}

// caughtUp is observe with a queue "q" whose only message, "first", has been consumed.
func caughtUp(t *testing.T) (*world, *observedStore) {
	t.Helper()
	w, db := observe(t)
	w.consumeFirst()
	db.candidates.Store(0)
	return w, db
}

// onBothKinds runs a test on an ordered and on an unordered queue whose group has caught up.
func onBothKinds(t *testing.T, test func(*testing.T, *world, *observedStore)) {
	t.Parallel()
	t.Run("ordered", func(t *testing.T) { w, db := caughtUp(t); test(t, w, db) })
	t.Run("unordered", func(t *testing.T) { w, db := quietJobs(t); test(t, w, db) })
}

const longPoll = "q?wait=true&timeout=90000"

func (w *world) wantOnly(got popped, txn string) {
	w.t.Helper()
	if len(got.Messages) != 1 || got.Messages[0].TransactionID != txn {
		w.t.Fatalf("got %+v, want only %q", got.Messages, txn)
	}
}

func TestAParkedPollIsLeasedInThePushsCommit(t *testing.T) {
	t.Parallel()
	w, db := caughtUp(t)
	first, second := w.parks("q?batch=1"), w.parks("q?batch=1")
	w.one("q", "a")
	got := w.receive("the older poll", first)
	w.wantOnly(got, "a")
	w.one("q", "b") // behind the lease
	if in, apart := db.inPush.Load(), db.candidates.Load(); in != 1 || apart != 0 {
		t.Errorf("%d claims in pushes and %d apart, want 1 and 0", in, apart)
	}
	if r := w.ack("completed", wire.QueueModeGroup, got.Messages...)[0]; !r.Success || !r.LeaseReleased {
		t.Errorf("ack: %+v", r)
	}
	w.wantOnly(w.receive("the younger poll", second), "b")
	testkit.Eventually(w.t, testkit.Patience, "memory is returned", func() bool { return w.responseBytesHeld() == 0 })
}

func TestPollKeepsWaitingWhenItsPushStoresNothing(t *testing.T) {
	testkit.SkipIfShort(t)
	onBothKinds(t, pushStoresNothing)
}

func pushStoresNothing(t *testing.T, w *world, db *observedStore) {
	poll := w.parks("q?batch=1")
	for status, fault := range map[int]func() error{
		201: func() error { return nil }, // a duplicate
		503: func() error { return &wire.Error{Code: wire.DatabaseUnavailable} },
		500: func() error { panic("broken store") },
	} {
		db.beforePush.Store(&fault)
		w.do("POST", "/api/v1/push", `{"items":[{"queue":"q","transactionId":"first","payload":1}]}`).want(t, status)
		if n := db.inPush.Swap(0); n != 1 {
			t.Errorf("status %d: %d claims in the push, want 1", status, n)
		}
		testkit.Eventually(w.t, testkit.Patience, "parked again, without memory", func() bool { return w.b.park.Waiting() == 1 && w.responseBytesHeld() == 0 })
	}
	w.one("q", "a")
	w.wantOnly(w.receive("the poll", poll), "a")
}

func TestAHangUpDuringThePushReleasesTheLease(t *testing.T) {
	testkit.SkipIfShort(t)
	onBothKinds(t, hangUpDuringThePush)
}

func hangUpDuringThePush(t *testing.T, w *world, db *observedStore) {
	client := w.dialPoll(longPoll + "&leaseSeconds=600")
	testkit.Eventually(w.t, testkit.Patience, "parked", func() bool { return w.b.park.Waiting() == 1 })
	partition, _ := w.b.names.Partition(DefaultTenant, "q", wire.DefaultPartition)
	w.b.park.Expect(DefaultTenant, "q", partition.ID, func(poll any) bool {
		hangUp := &poll.(*popCall).x.HangUp
		db.beforePush.Store(new(func() error {
			err := client.Close()
			<-hangUp.Done()
			return err
		}))
		return false
	})
	w.one("q", "a")
	if m := w.job(""); m.TransactionID != "a" || m.DeliveryAttempt != 1 {
		t.Errorf("got %+v, want the first attempt of a", m)
	}
	if n := db.inPush.Load(); n != 1 {
		t.Errorf("%d claims in the push, want 1", n)
	}
}

func TestADelayConfiguredWhileAPollIsParkedHolds(t *testing.T) {
	t.Parallel()
	w, db := caughtUp(t)
	defer w.dialPoll(longPoll).Close()
	testkit.Eventually(w.t, testkit.Patience, "parked", func() bool { return w.b.park.Waiting() == 1 })
	w.configure(`{"queue":"q","options":{"delayedProcessing":3600}}`)
	w.one("q", "a")
	testkit.Eventually(w.t, testkit.Patience, "parked again", func() bool { return db.candidates.Load() > 0 && w.b.park.Waiting() == 1 })
	if n := db.inPush.Load(); n != 0 {
		t.Errorf("%d claims in the push, want none", n)
	}
}

func TestSmallPopsReadTheirSegmentOnce(t *testing.T) {
	t.Parallel()
	w, db := observe(t)
	w.many("q", "p", 4)
	w.many("q", "p", 8) // the first four are duplicates
	want := w.pop("q?batch=8&consumerGroup=whole&subscriptionMode=all").Messages
	db.blobs.Store(0)
	for i, m := range want {
		if i == 6 {
			w.b.segments.Clear()
		}
		got := w.pop("q?batch=1")
		w.wantOnly(got, m.TransactionID)
		w.ack("completed", wire.QueueModeGroup, got.Messages...)
	}
	if n := db.blobs.Load(); n != 3 {
		t.Errorf("%d blobs were read, want one per segment and one after the eviction", n)
	}
}

func TestAWholeSegmentIsCachedOnlyForOtherGroups(t *testing.T) {
	t.Parallel()
	w, db := observe(t)
	w.pushNumbered("p", 1000)
	for i, want := range []int64{1, 1, 0} { // the second group caches it
		w.pop(fmt.Sprint("q?batch=1000&subscriptionMode=all&consumerGroup=g", i))
		if n := db.blobs.Swap(0); n != want {
			t.Errorf("group %d read %d blobs, want %d", i, n, want)
		}
	}
}

func TestAPopLooksOnlyAtThePartitionsThatFillIt(t *testing.T) {
	t.Parallel()
	w, db := observe(t)
	for i := range 6 {
		w.many("q", fmt.Sprint(i), 10)
	}
	for _, c := range []struct{ batch, partitions int }{{10, 1}, {25, 3}} {
		got := w.pop(fmt.Sprint("q?partitions=16&batch=", c.batch))
		if n := int(db.candidates.Swap(0)); len(got.Messages) != c.batch || n != c.partitions {
			t.Errorf("%+v: %d messages from %d candidates", c, len(got.Messages), n)
		}
	}
}

func TestAParkedPollGetsThePushThatRecreatesItsQueue(t *testing.T) {
	t.Parallel()
	w, db := observe(t)
	w.one("q", "old")
	poll := w.parks("q?consumerGroup=g")
	pushed, done := context.WithCancel(t.Context())
	db.beforeRegister.Store(new(func() { <-pushed.Done() }))
	w.do("DELETE", "/api/v1/resources/queues/q", "").want(t, 200)
	w.one("q", "new")
	done()
	w.wantOnly(w.receive("the poll", poll), "new")
}

func TestAPollGetsThePushThatRecreatesItsQueueWhileItRegisters(t *testing.T) {
	t.Parallel()
	w, db := observe(t)
	w.one("q", "old")
	db.afterRegister.Store(new(func() {
		w.do("DELETE", "/api/v1/resources/queues/q", "").want(t, 200)
		w.one("q", "new")
	}))
	w.wantOnly(w.pop("q?consumerGroup=g&wait=true&timeout=20000"), "new")
}
