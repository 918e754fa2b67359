//go:build system && long

package conformance

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/sdkdriver"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// TestJobsOutlastADatabaseOutage stops PostgreSQL under the workers of all three SDKs, which have default leases.
func TestJobsOutlastADatabaseOutage(t *testing.T) {
	t.Parallel()
	for _, length := range []time.Duration{25 * time.Second, 5 * time.Minute} {
		t.Run(length.String(), func(t *testing.T) {
			t.Parallel()
			runDatabaseOutage(t, length)
		})
	}
}

func runDatabaseOutage(t *testing.T, length time.Duration) {
	const short, long = 10, 10 // jobs that end during the outage, and after it
	database := pgtest.NewServer(t, nil)
	server := startServer(t, stack.Options{DSN: database.DSN()})
	var sessions []*session
	for _, d := range sdkdriver.Drivers {
		if !d.Partial {
			s := newSession(t, startDriver(t, d, server), server)
			do[any](s, "configure", fields{"options": fields{"unordered": true, "maxDeliveries": 1}})
			s.seed("Default", numbered(short+long)...)
			sessions = append(sessions, s)
		}
	}
	running := map[*consumer][]delivery{}
	for _, s := range sessions {
		c := s.consume(fields{"concurrency": short + long + 4}) // the spare workers' polls would find an expired lease
		running[c] = c.take(short + long)
	}
	time.Sleep(6 * time.Second) // so that less is left of the leases than the shorter outage takes

	database.Stop()
	for _, jobs := range running {
		completeAll(jobs[:short])
	}
	time.Sleep(length)
	database.Start()

	for c, jobs := range running {
		t.Log("checking", c.s.sdk.Name)
		equal(c.s, "cancelled handlers", len(c.Events("cancelled")), 0)
		c.s.awaitDepth(long)
		c.s.awaitRenewals(long)
		completeAll(jobs[short:])
		c.wantUndisturbed(short + long)
		equal(c.s, "dead letters", len(c.s.deadLetters()), 0)
		// Besides one line in 30 seconds, there is one for each way in which polls fail.
		logs := c.logsWith("") - c.logsWith("still running") // every job of five minutes gets that warning
		if t.Logf("%d log lines, %d requests", logs, len(c.s.requests(""))); logs == 0 || logs > 6+int(length/(30*time.Second)) {
			t.Errorf("got the log %+v", c.Events("log"))
		}
	}
}
