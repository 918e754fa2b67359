//go:build !race

package quota

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

func TestRepeatedBodiesOfManySizesDoNotWasteTheRate(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	const rate, burst, seconds = 60, 20, 12
	for seed := range uint64(100) {
		g, c, dice := testLimiter(), clusterWith(messageRate(rate, burst)), rand.New(rand.NewPCG(seed, 0))
		admitted := 0
		for at := -time.Second; at < seconds*time.Second; at += time.Duration(dice.IntN(28_000)) * time.Microsecond {
			req := push(1 + dice.IntN(2)*dice.IntN(burst))
			req.Fingerprint = uint64(req.Messages)
			if _, _, err := g.Admit(c, req, start.Add(at)); err == nil && at >= 0 {
				admitted += req.Messages
			}
		}
		if want := 0.99*rate*seconds - rate/10; float64(admitted) < want {
			t.Errorf("seed %d: %d messages admitted, want at least %.0f", seed, admitted, want)
		}
	}
}
