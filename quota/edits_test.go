package quota

import (
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func TestARaisedRateCountsFromTheEdit(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c, keyID := clusterWith(nil), uuid.New()
		var key *plans.Key
		setRate := func(rate float64) {
			c = edited(c, messageRate(rate, 100))
			key = &plans.Key{ID: keyID, LimitedAs: keyID, Cluster: c, Limits: &plans.KeyLimits{MessagesPerSecond: &rate, MessagesBurst: new(100.0)}}
			g.(*Limiter).ApplyLimits(plans.NewSnapshot(plans.Contents{Clusters: []*plans.Cluster{c}, Keys: []*plans.Key{key}}), start)
			if f := g.(*Limiter).fleet(); f != nil {
				f.pipe.Wait()
			}
		}
		setRate(0.001)
		admit(t, g, c, by(key, push(100)), start)
		setRate(10)
		later := start.Add(2 * time.Second)
		admit(t, g, c, by(key, push(20)), later)
		refused(t, g, c, push(1), later, wire.RateLimited, plans.LimitMessages)
	})
}

// The bucket is full when its limit is raised, and the next requests go to a gateway that has not served the cluster yet.
func TestARaisedBurstFillsFromTheEdit(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 3} {
		for _, ofKey := range []bool{false, true} {
			limiters, c, keyID := gatewaysOf(t, n), clusterWith(nil), uuid.New()
			var key *plans.Key
			setRate := func(rate, burst float64, at time.Time) {
				contents := plans.Contents{}
				if ofKey {
					limits := &plans.KeyLimits{MessagesPerSecond: &rate, MessagesBurst: &burst}
					key = &plans.Key{ID: keyID, LimitedAs: keyID, Cluster: c, Limits: limits}
					contents.Keys = []*plans.Key{key}
				} else {
					c = edited(c, messageRate(rate, burst))
				}
				contents.Clusters = []*plans.Cluster{c}
				for _, g := range limiters {
					g.ApplyLimits(plans.NewSnapshot(contents), at)
					if f := g.fleet(); f != nil {
						f.pipe.Wait()
					}
				}
			}
			setRate(20, 100, start)
			admit(t, limiters[0], c, by(key, push(100)), start)
			edit := start.Add(20 * time.Second)
			setRate(200, 400, edit)
			for i := range 4 {
				admit(t, limiters[(i+1)%n], c, by(key, push(100)), edit.Add(2*time.Second))
			}
			if _, err := send(limiters[0], c, by(key, push(1)), stored, edit.Add(2*time.Second)); err == nil {
				t.Errorf("%d gateways admitted more than the burst", n)
			}
		}
	}
}
