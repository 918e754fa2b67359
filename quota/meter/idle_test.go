package meter

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
)

func (w *journalWorld) exec(sql string, args ...any) {
	w.Helper()
	_, err := w.pool.Exec(w.Context(), sql, args...)
	w.must(err)
}

func (w *journalWorld) emptyPoll(j *Journal, key byte, at time.Time) {
	j.Add(&Usage{Cluster: w.cluster, Key: uuid.UUID{key}, Op: "delivery", At: at, Requests: 1})
}

func TestIdleClusterAddsNoRowsPerMinute(t *testing.T) {
	w := newJournalWorld(t)
	j, hour := w.open("", "1"), w.now.Truncate(time.Hour).Add(-time.Hour)
	for minute := range 60 {
		at := hour.Add(time.Duration(minute) * time.Minute)
		w.emptyPoll(j, 1, at)
		w.emptyPoll(j, 1, at)
		j.Add(&Usage{Cluster: w.cluster, Op: "storage", At: at, Retained: 500})
		if w.must(j.Flush(t.Context())); minute == 0 {
			w.must(j.store.RollUp(t.Context()))
		}
	}
	w.want(0, "SELECT count(*) FROM queengate.usage_pending")
	w.want(2, "SELECT count(*) FROM queengate.usage_idle")
	w.want(60, `SELECT count(*) FROM (SELECT FROM queengate.usage_all WHERE period = 'minute'
		GROUP BY start HAVING sum(requests) = 2 AND max(retained_bytes) = 500) m`)

	w.exec("UPDATE queengate.usage_idle SET utc_hour = utc_hour - interval '6 days'; SELECT queengate.prune_usage()")
	w.want(2, "SELECT count(*) FROM queengate.usage_idle")
	w.exec("UPDATE queengate.usage_idle SET utc_hour = utc_hour - interval '2 days'; SELECT queengate.prune_usage()")
	w.want(120, monthlyRequests) // requests are not pruned before their roll-up
	w.must(j.store.RollUp(t.Context()))
	w.exec("SELECT queengate.prune_usage()")
	w.want(0, "SELECT count(*) FROM queengate.usage_idle")
	w.want(4+3, "SELECT count(*) FROM queengate.usage")
	w.want(120, monthlyRequests)
}

// Reports and the export are compared with plain sums over the same records. The tenant's hours do not begin with those of UTC.
func TestIdleUsageIsExactInEveryPeriod(t *testing.T) {
	w := newJournalWorld(t)
	w.exec(`UPDATE queengate.tenants SET time_zone = 'Asia/Kathmandu';
		CREATE TABLE public.sent (at timestamptz, op text, requests bigint, bytes bigint);
		CREATE VIEW public.expected AS
		SELECT period, date_trunc(period, at, 'Asia/Kathmandu') AT TIME ZONE CASE WHEN period IN ('day', 'month') THEN 'Asia/Kathmandu' ELSE 'UTC' END,
			replace(op, 'kv_', ''), sum(requests), max(bytes * (op = 'storage')::int) AS retained, max(bytes * (op = 'kv_storage')::int) AS kv
		FROM public.sent, unnest('{minute,hour,day,month}'::text[]) period GROUP BY 1, 2, 3`)
	const differences = `WITH got AS (SELECT period, start, op, sum(requests), max(retained_bytes), max(kv_bytes) FROM %s GROUP BY 1, 2, 3),
		want AS (SELECT * FROM %s) SELECT count(*) FROM ((TABLE got EXCEPT TABLE want) UNION ALL (TABLE want EXCEPT TABLE got)) d`
	j, random := w.open("", "1"), rand.New(rand.NewPCG(1, 2))
	for round := range 12 {
		for range 40 {
			u := Usage{Cluster: w.cluster, At: w.now.Add(-time.Duration(random.IntN(150)) * time.Minute)}
			if u.Op = []string{"delivery", "storage", "kv_storage"}[random.IntN(3)]; u.Op == "delivery" {
				u.Requests, u.BytesOut = 1, random.Int64N(5)/4
			} else {
				u.Retained = 1 + random.Int64N(100)
			}
			j.Add(&u)
			w.exec("INSERT INTO public.sent VALUES ($1, $2, $3, $4)", u.At, u.Op, u.Requests, u.Retained)
		}
		if w.must(j.Flush(t.Context())); round%2 == 1 {
			w.exec(`DO $$ BEGIN
				WHILE queengate.roll_up_usage(2, '00000000-0000-0000-0000-000000000000') IS NOT NULL LOOP END LOOP; END $$`)
			w.want(0, "SELECT count(*) FROM queengate.usage_idle WHERE pending AND hour < now() AT TIME ZONE 'UTC' - interval '70 minutes'")
		}
		if round%4 == 3 {
			w.exec("DELETE FROM queengate.leases; SELECT queengate.number_usage()")
			w.want(0, fmt.Sprintf(differences, "queengate.usage WHERE export_id > 0", "public.expected WHERE period = 'hour'"))
		}
		w.want(0, fmt.Sprintf(differences, "queengate.usage_all", "public.expected"))
	}
}

func TestUnchangedStorageIsBilledUnderANewPrice(t *testing.T) {
	w := newJournalWorld(t)
	j := w.open("", "1")
	sample := func() {
		j.Add(&Usage{Cluster: w.cluster, Op: "storage", At: time.Now(), Retained: 500})
		w.must(j.Flush(t.Context()))
		w.must(j.store.RollUp(t.Context()))
	}
	sample()
	w.exec(`UPDATE queengate.plan_history SET price = '{"currency":"USD"}'`)
	sample()
	w.want(500, "SELECT max(retained_bytes) FROM queengate.billable_usage")
}

func TestEmptyPollsOfSeveralGatewaysAreCountedOnce(t *testing.T) {
	w, dir, backup := newJournalWorld(t), t.TempDir(), t.TempDir()
	journals := []*Journal{w.open(dir, "1"), w.open("", "2"), w.open("", "3")}
	w.emptyPoll(journals[0], 0, w.now)
	w.must(os.CopyFS(backup, os.DirFS(dir)))
	var gateways sync.WaitGroup
	for _, j := range journals {
		gateways.Go(func() {
			for range 10 {
				for _, key := range rand.Perm(20) {
					w.emptyPoll(j, byte(key), w.now.Add(-time.Hour))
				}
				if err := errors.Join(j.Flush(t.Context()), j.store.RollUp(t.Context())); err != nil {
					t.Error(err)
				}
			}
		})
	}
	gateways.Wait()
	w.must(w.open(backup, "4").Flush(t.Context())) // as after a crash between commit and deletion
	w.want(1+3*10*20, monthlyRequests)
}
