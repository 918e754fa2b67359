//go:build system

package groupcommit_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func TestGeneratedIDsNeedNoSearchInAWindowOfTenTimesTheCache(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t, migrations.Broker)
	for name, id := range map[string]func(int) string{
		"producers with different clocks": func(n int) string { return timeID(n-n%3*200, n) },
		"one id from the future":          func(n int) string { return timeID(n+map[int]int{7: 1e12}[n], n) },
		"Celery":                          func(n int) string { return ownID(n) + "/" + orderedID(n) },
		"Kafka":                           func(n int) string { return fmt.Sprintf("k.%d.0.%d", n%20, n/20) },
	} {
		t.Run(name, func(t *testing.T) {
			s, ps := provision(t, pool, 1, hour)
			a, b, restarted := realWorld(t, s, smallCache), realWorld(t, s, smallCache), realWorld(t, s, smallCache)
			for n := 0; n < 35_000; n += 5000 {
				a.fill(t, ps[0], id, n, n+2500)
				b.fill(t, ps[0], id, n+2500, n+5000)
			}
			restarted.fill(t, ps[0], id, 35_000, 36_000)
			for _, w := range []*world{a, b, restarted} {
				if st := w.Stats(); st.SearchedIDs+st.CacheHits+st.Solos > 0 || st.Evictions == 0 || st.CacheBytes > smallCache.DedupCacheBytes {
					t.Errorf("%+v", st)
				}
				for n := 7; n < 36_000; n += 2000 {
					want(t, "a late retry", show(w.push(ps[0], id(n))), fmt.Sprintf("[d%d]", n))
				}
				want(t, "cache too small", w.Stats().CacheTooSmall, false)
			}
		})
	}
}

func TestDeduplicationIsExactWithATinyCache(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t, migrations.Broker)
	rapid.Check(t, func(rt *rapid.T) {
		s, ps := provision(t, pool, 1, hour)
		m := &dedupModel{
			t: rt, rng: rand.New(rand.NewPCG(rapid.Uint64().Draw(rt, "seed"), 3)), db: &observedStore{Store: s}, part: ps[0],
			offsets: map[string]int{},
		}
		for i := range m.brokers {
			m.restart(i)
			defer func() { m.stop[i]() }()
		}
		var expired, aged int // offsets below these are 80 and 40 minutes old
		for range 40 {
			switch broker, step := m.rng.IntN(2), m.rng.IntN(20); step {
			case 0:
				m.restart(broker)
			case 1:
				age(rt, pool, m.part, 40*time.Minute)
				for _, id := range m.log[expired:aged] {
					delete(m.offsets, id)
				}
				expired, aged = aged, len(m.log)
			case 2, 3:
				m.write(nil, m.frames())
			case 4, 5, 6:
				m.write(m.brokers[broker].Hold(ps), m.frames())
			default:
				m.db.loseResponse.Store(step == 7)
				m.push(broker, 0, m.frames())
			}
		}
	})
}
