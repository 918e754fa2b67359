package lease

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
)

// The lease becomes visible five seconds after an outage of a minute. The other claims never committed.
func TestOrphansOutlastAnOutageAndAreThenForgotten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var lookedUp, released atomic.Int64
		back := time.Now().Add(time.Minute)
		o := &Orphans{
			Find: func(_ context.Context, lookups []Lookup) ([]*Held, error) {
				if time.Now().Before(back) {
					return nil, errors.New("down")
				}
				lookedUp.Add(int64(len(lookups)))
				found := make([]*Held, len(lookups))
				if time.Since(back) > 5*time.Second && released.Load() == 0 {
					found[0] = new(Held)
				}
				return found, nil
			},
			Release: func(*Held, bool) { released.Add(1) },
		}
		for range maxOrphans + 1 {
			o.Add(Lookup{})
		}
		ctx, cancel := context.WithDeadline(t.Context(), back.Add(time.Minute))
		defer cancel()
		if err := o.Run(ctx); err != nil || released.Load() != 1 || lookedUp.Load() != maxOrphans*orphanSearches {
			t.Errorf("%v; %d releases after %d lookups, want 1 after %d", err, released.Load(), lookedUp.Load(), maxOrphans*orphanSearches)
		}
	})
}

func TestOrphansOfABusyTenantLeaveRoomForOthers(t *testing.T) {
	t.Parallel()
	var o Orphans
	for range maxOrphans {
		o.Add(Lookup{})
	}
	quiet := uuid.New()
	o.Add(Lookup{Tenant: quiet})
	if _, all := o.lookups(); len(all) != maxOrphans || all[len(all)-1].Tenant != quiet {
		t.Errorf("%d lookups, the last for %v", len(all), all[len(all)-1].Tenant)
	}
}
