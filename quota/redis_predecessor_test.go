package quota

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/decide"
	"github.com/queengate/queengate/wire"
)

func TestARestartedGatewayFreesWhatItHeldBeforeItsCrash(t *testing.T) {
	t.Parallel()
	w := newFleetWorld(t, redistest.Options(t), false)
	crashed, other := w.limiter(nil), w.limiter(nil)
	c := clusterWith(func(l *plans.Limits) { l.MaxParkedPops = new(int64(2)) })
	deadline := start.Add(time.Minute)
	for _, g := range []*Limiter{crashed, other} {
		g.fleet().beat(start)
		admit(t, g, c, waitingPop(deadline), start)
	}

	w.predecessor = crashed.Name()
	restarted, now := w.limiter(nil), start.Add(4*time.Second)
	restarted.fleet().beat(now)
	other.fleet().beat(now)
	if live, missing := other.fleet().live.Load(), other.fleet().missing.Load(); live != 2 || missing != 0 {
		t.Errorf("%d gateways are counted and %d are missing, want 2 and 0", live, missing)
	}
	admit(t, restarted, c, waitingPop(deadline), now)
	_ = refused(t, restarted, c, waitingPop(deadline), now, wire.RateLimited, plans.LimitParked) // the other gateway keeps its slot
}

func TestOnlyARecentCrashAddsWorkToCalls(t *testing.T) {
	t.Parallel()
	w := newFleetWorld(t, redistest.Options(t), false)
	crashed := w.limiter(nil)
	crashed.fleet().beat(start)
	for _, step := range []struct {
		predecessor string
		after       time.Duration
	}{{"12345", 0}, {crashed.Name(), decide.MaxLeaseTTL + time.Second}} {
		w.predecessor = step.predecessor
		f := w.limiter(nil).fleet()
		f.beat(start)
		f.beat(start.Add(step.after))
		if f.predecessor.crashed.Load() != 0 {
			t.Errorf("%v after replacing %q, the gateway still frees its slots", step.after, step.predecessor)
		}
	}
}
