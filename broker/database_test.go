package broker

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// wrappedStore has the methods of Store and no others.
type wrappedStore struct{ Store }

func TestWrappersKeepFeatureStores(t *testing.T) {
	t.Parallel()
	db := store.New(nil)
	for name, wrapper := range map[string]Store{
		"none":                db,
		"value":               wrappedStore{db},
		"pointer":             &wrappedStore{db},
		"two wrappers":        wrappedStore{&wrappedStore{db}},
		"embedded wrapper":    struct{ *wrappedStore }{&wrappedStore{db}},
		"of the store's type": struct{ *store.Store }{db},
	} {
		got := findFeatureStores(Deps{Store: wrapper})
		if _, own := wrapper.(bundleStore); own != (got.bundles != nil) {
			t.Errorf("%s: bundles is %T", name, got.bundles)
		}
		for _, s := range []any{got.kv, got.ephemeral, got.streams, got.statistics, got.manage.Levels, got.manage.Meter, got.manage.Retention, got.manage.Seeker} {
			if s == nil || len(got.missing) > 0 {
				t.Errorf("%s: found %T; missing %q", name, s, got.missing)
			}
		}
	}
}

func TestMissingFeatureStoresAreNamed(t *testing.T) {
	t.Parallel()
	type hidden = Store
	db := store.New(nil)
	got := findFeatureStores(Deps{Store: struct{ hidden }{db}, Streams: db})
	want := []string{
		"key-value store", "ephemeral queues", "Kafka clients", "statistics cache", "usage of plan limits", "metering", "retention preview",
		"blocked options", "idle partitions, and storage by group",
		"consumer group limit on seeks", "reconcile", "pausing groups, and tenant metrics", "message search and diagnosis",
		"retrying and cancelling jobs", "expiry of registrations, and purge metrics", "deduplication index", "moves",
		"acks of repeated transaction ids",
		"shared commits for lease extensions",
	}
	if !slices.Equal(got.missing, want) || got.streams == nil {
		t.Errorf("missing %q, want %q; streams is %T", got.missing, want, got.streams)
	}
}

type transactionCounter struct {
	Store
	calls atomic.Int64
}

func (s *transactionCounter) Transact(ctx context.Context, t *store.Transaction) (store.TransactionVerdict, error) {
	s.calls.Add(1)
	return s.Store.Transact(ctx, t)
}

func TestAWrappedStoreServesFeaturesAndSeesTransactions(t *testing.T) {
	t.Parallel()
	pool := pgtest.Reused(t)
	db := &transactionCounter{Store: store.New(pool)}
	w := serveFrom(t, pool, db, nil)

	w.step("orders")()
	if n := db.calls.Load(); n != 1 {
		t.Errorf("the wrapper saw %d transactions, want 1", n)
	}
	for _, r := range []struct{ method, path, body, want string }{
		{"PUT", "/api/v1/kv/n/k", `{"value":"kept","ttlSeconds":3600}`, ""},
		{"GET", "/api/v1/kv/n/k", "", "kept"},
		{"POST", "/api/v1/ephemeral/push", `{"queue":"e","messages":[{"payload":1}]}`, ""},
		{"POST", "/streams/v1/queries", `{"name":"s","source_queue":"orders","config_hash":"h"}`, `"fresh":true`},
		{"GET", "/api/v1/analytics/retention", "", ""},
	} {
		if a := w.do(r.method, r.path, r.body); a.status/100 != 2 || !strings.Contains(a.body, r.want) {
			t.Errorf("%s %s: %d %s", r.method, r.path, a.status, a.body)
		}
	}
}
