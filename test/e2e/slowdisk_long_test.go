//go:build long && !race

package e2e

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// slowCommits adds a delay to each commit that pushes or changes a lease. Like a slow disk, it keeps the transaction's locks meanwhile.
func (s *system) slowCommits(t *testing.T, delay time.Duration) {
	t.Helper()
	s.exec(t, fmt.Sprintf(`CREATE FUNCTION public.slow_commit() RETURNS trigger LANGUAGE plpgsql AS $$
		BEGIN
			IF current_setting('test.slept', true) IS DISTINCT FROM 'yes' THEN
				PERFORM set_config('test.slept', 'yes', true), pg_sleep(%f);
			END IF;
			RETURN NULL;
		END $$`, delay.Seconds()))
	for _, table := range []string{"log_partitions", "log_consumers", "log_spans"} {
		s.exec(t, `CREATE CONSTRAINT TRIGGER slow_commit AFTER INSERT OR UPDATE OR DELETE ON queen.`+table+`
			INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION public.slow_commit()`)
	}
}

func TestLongJobsSurviveASlowDisk(t *testing.T) {
	t.Parallel()
	// Not parallel subtests: they mostly sleep, and would each take one of the few slots for parallel tests.
	var wg sync.WaitGroup
	wg.Go(func() {
		t.Run("one partition", func(t *testing.T) { runJobsOnASlowDisk(t, 50*time.Millisecond, 1, false) })
	})
	t.Run("four partitions and a neighbour", func(t *testing.T) { runJobsOnASlowDisk(t, 100*time.Millisecond, 4, true) })
	wg.Wait()
}

// runJobsOnASlowDisk gives 500 one-minute jobs to as many workers with the Go SDK's defaults. Half end in a transaction.
func runJobsOnASlowDisk(t *testing.T, delay time.Duration, partitions int, withNeighbour bool) {
	const jobs = 500
	s := start(t, stack.Options{})
	c, neighbour := s.newCluster(t, ""), s.newCluster(t, "")
	c.exec(t, `SELECT queengate.assign_plan($1::uuid, 'pro'), queengate.set_limit_override($1::uuid, NULL)`, c.id)
	c.settle(t)
	sdk := c.sdk(t, c.full)
	_, err := sdk.Configure(t.Context(), "jobs", client.QueueOptions{Unordered: new(true), MaxDeliveries: new(2)})
	noError(t, err)
	for p := range partitions {
		c.push(t, items("jobs", fmt.Sprint(p), "job", jobs/partitions))
	}
	s.slowCommits(t, delay)

	var started, cancelled atomic.Int64
	var consumer sync.WaitGroup
	defer consumer.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	consumer.Go(func() {
		err := sdk.Consume(ctx, "jobs", func(job context.Context, m *client.Message) error {
			started.Add(1)
			select {
			case <-time.After(time.Minute):
				if m.Offset%2 == 1 {
					_, err := sdk.Transaction().Push(client.Item{Queue: "results", Payload: 1}).AckAndCommit(job, *m)
					return err
				}
			case <-ctx.Done():
			case <-job.Done():
				cancelled.Add(1)
			}
			return job.Err()
		}, client.ConsumeOptions{Workers: jobs, OnError: func(error) {}})
		if err != nil {
			t.Error(err)
		}
	})

	var settled, dead int
	began := time.Now()
	for i := 0; settled < jobs && time.Since(began) < 130*time.Second; i++ {
		if withNeighbour {
			neighbour.push(t, items("other", "p", fmt.Sprint(i), 1))
		}
		time.Sleep(time.Second)
		noError(t, s.db.QueryRow(ctx, `SELECT coalesce(sum(handed_to + 1 - unfinished), 0), (SELECT count(*) FROM queen.log_dlq)
			FROM queen.log_consumers`).Scan(&settled, &dead))
	}
	t.Logf("after %v: %d finished, %d started, %d cancelled, %d dead letters", time.Since(began).Round(time.Second), settled-dead, started.Load(), cancelled.Load(), dead)
	if settled != jobs || dead > 0 || started.Load() != jobs || cancelled.Load() > 0 {
		t.Errorf("want all %d jobs to finish, each run once", jobs)
	}
}
