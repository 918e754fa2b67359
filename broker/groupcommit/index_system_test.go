//go:build system

package groupcommit_test

import (
	"testing"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func TestOwnIDsBeyondTheCacheReadEachHashAboutOnce(t *testing.T) {
	t.Parallel()
	s, ps := provision(t, pgtest.New(t, migrations.Broker), 1, hour)
	db, p := &observedStore{Store: s}, ps[0]
	w := realWorld(t, db, groupcommit.Config{DedupCacheBytes: 160 << 10}) // about 14,000 ids
	const ids = 60_000
	for n := 0; n < ids; n += 4000 {
		w.fill(t, p, ownID, n, n+4000)
		index(t, s, p)
	}
	if st := w.Stats(); db.hashes.Load() > ids || st.Evictions == 0 || st.CacheTooSmall || st.Flushes > ids/250+20 {
		t.Errorf("read %d hashes: %+v", db.hashes.Load(), st)
	}
	want(t, "late retries", show(w.push(p, ownID(0), ownID(30_000), ownID(ids-1))), "[d0 d30000 d59999]")
}
