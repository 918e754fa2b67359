package fair

import (
	"math"
	"sync"
)

// Weight is an owner's share relative to Usual. Zero is invalid: use Usual or WeightOf.
type Weight int64

// Usual is the default weight. The minimum is a sixteenth of it, because a lighter owner's item waits for more turns. The
// maximum is 128 times as much, because all other owners wait during a heavy owner's turn.
const (
	Usual    Weight = 256
	lightest        = Usual / 16
	heaviest        = Usual * 128
)

// usualRate is the rate of requests per second that weighs Usual.
const usualRate = 100

// WeightOf returns the weight for a plan's request rate. It is proportional to the rate, clamped to 6.25..12,800 requests
// per second.
func WeightOf(requestsPerSecond float64) Weight {
	w := math.Round(requestsPerSecond / usualRate * float64(Usual))
	return Weight(min(max(w, float64(lightest)), float64(heaviest)))
}

// Weights stores the weights of owners. The zero value is ready to use. Safe for concurrent use.
type Weights[K comparable] struct {
	mu sync.RWMutex // guards by
	by map[K]Weight // only weights other than Usual
}

// Of returns the weight of an owner, Usual when none was set.
func (ws *Weights[K]) Of(k K) Weight {
	ws.mu.RLock()
	defer ws.mu.RUnlock()
	if w, ok := ws.by[k]; ok {
		return w
	}
	return Usual
}

// Set changes an owner's weight.
func (ws *Weights[K]) Set(k K, w Weight) {
	if ws.Of(k) == w {
		return
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if w == Usual {
		delete(ws.by, k)
		return
	}
	if ws.by == nil {
		ws.by = map[K]Weight{}
	}
	ws.by[k] = w
}
