package dedupindex

import (
	"testing"

	"github.com/queengate/queengate/broker/internal/dedup"
)

// BenchmarkSteadyIndexing indexes b.N thousand own ids as they arrive. Checkpoints and vacuums are as far apart as five minutes at 600
// ids a second. The WAL includes full-page images only on a server that writes them; see pgtest.Env.
func BenchmarkSteadyIndexing(b *testing.B) {
	w := newWorld(b)
	const position = "SELECT (pg_current_wal_insert_lsn() - '0/0')::bigint"
	var wal, disk, runs, steps int64
	for ; w.next < int64(b.N)*1000; steps++ {
		b.StopTimer()
		w.write(dedup.IndexStep/500, noRanges)
		before := w.number(position)
		b.StartTimer()
		w.finish()
		b.StopTimer()
		if steps%45 == 0 {
			w.exec("VACUUM queen.dedup_runs, queen.dedup_pages")
			w.exec("CHECKPOINT")
		}
		wal += w.number(position) - before
		runs += w.number("SELECT count(*) FROM queen.dedup_runs")
		disk = w.number("SELECT pg_total_relation_size('queen.dedup_pages') + pg_total_relation_size('queen.dedup_runs')")
	}
	b.ReportMetric(float64(wal)/float64(w.next), "WAL-B/id")
	b.ReportMetric(float64(disk)/float64(w.next), "disk-B/id")
	b.ReportMetric(float64(runs)/float64(steps), "runs")
}
