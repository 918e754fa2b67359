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
