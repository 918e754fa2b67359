package store

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/steady"
)

// claimInto returns a request that claims one job and appends it to taken. The request fails while taken is empty.
func (j *jobs) claimInto(taken *[]string, unordered bool) func() error {
	return func() error {
		c := j.wish(1)
		c.Unordered = unordered
		results, err := j.store.ClaimBundle(j.ctx, []Claim{c})
		if err != nil {
			return err
		}
		if v := results[0][0]; v.Status == ClaimTook {
			*taken = append(*taken, fmt.Sprintf("%d-%d#%d", v.After+1, v.Through, v.Attempt))
		}
		if len(*taken) == 0 {
			return errors.New("no job was delivered")
		}
		return nil
	}
}

func TestExtendedLeasesEndWhileClaimsContinue(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"outage", "full disk"} {
		forRunningJobs(t, fault, func(t *testing.T, j runningJob) {
			h, full := j.store.heartbeat.Load(), fault == "full disk"
			h.DiskFull = func() bool { return full }
			beat := func() error { return j.store.heartbeatFromPool(j.ctx, h) }
			if full {
				if err := beat(); err != nil {
					t.Fatal(err)
				}
				j.setTimes(-time.Second, 0)
			} else {
				j.setTimes(-time.Minute, -40*time.Second)
			}
			var taken []string
			claim := j.claimInto(&taken, j.held.Unordered)
			load := steady.StartFailing(t, func() error { return errors.Join(beat(), claim()) })
			load.Between(func() {
				// Skip to shortly before the extension ends. Further heartbeats must not extend the lease again.
				full = false
				j.exec("UPDATE queen.heartbeat SET disk_full_at = disk_full_at - interval '10 s'")
				j.setTimes(0, 200*time.Millisecond)
			})
			if load.Finish(); !slices.Equal(taken, []string{"0-0#2"}) {
				t.Errorf("claimed %v, want the job's second attempt", taken)
			}
		})
	}
}
