package upstream

import (
	"cmp"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/google/uuid"
)

// Need is the level of broker health that a request requires.
type Need uint8

// Health requirements.
const (
	NeedLive  Need = iota // pushes: the process is alive and its spool accepts them
	NeedReady             // other requests: the database must be reachable
)

// HashKey returns the rendezvous hashing key for a share of a tenant. Clusters that are not spread use share 0.
func HashKey(tenant uuid.UUID, share uint64) uint64 {
	const golden = 0x9e3779b97f4a7c15
	return xxhash.Sum64(tenant[:]) + share*golden
}

// Pick chooses an available, non-excluded broker by rendezvous hashing, or returns nil. When a broker fails, only its
// keys move; they return gradually during slow start. A draining broker comes next, and one that rejects the gateway's key last.
func (p *Pool) Pick(key uint64, n Need, exclude []*Broker) *Broker {
	if b := p.pick(key, n, func(b *Broker) bool { return b.RejectsKey() || slices.Contains(exclude, b) }); b != nil {
		return b
	}
	return p.pick(key, n, func(b *Broker) bool { return slices.Contains(exclude, b) })
}

func (p *Pool) pick(key uint64, n Need, skip func(*Broker) bool) *Broker {
	var best, warming *Broker
	var bestScore, warmingScore uint64
	var now time.Time
	for _, b := range p.Brokers() {
		if skip(b) || !b.Available(n) {
			continue
		}
		s := mix(key ^ b.seed)
		if b.recoveredAt.Load() != 0 {
			if now.IsZero() {
				now = time.Now()
			}
			if !b.admits(s, now) {
				if warming == nil || s > warmingScore {
					warming, warmingScore = b, s
				}
				continue
			}
		}
		if best == nil || s > bestScore {
			best, bestScore = b, s
		}
	}
	if best = cmp.Or(best, warming); best != nil {
		return best
	}
	// A stopping broker serves for its drain delay. In a rolling restart that covers the time until probes have found the
	// broker that was restarted before it.
	for _, b := range p.Brokers() {
		if s := mix(key ^ b.seed); b.Is(Live|Draining) && !skip(b) && (best == nil || s > bestScore) {
			best, bestScore = b, s
		}
	}
	return best
}

// Fallback chooses a broker for a push when none is available, preferring live ones. Probes may lag behind a broker that
// has just recovered.
func (p *Pool) Fallback(key uint64) *Broker {
	var best *Broker
	var bestScore uint64
	bestLives := false
	for _, b := range p.Brokers() {
		s, lives := mix(key^b.seed), b.Is(Live)
		if best == nil || lives && !bestLives || lives == bestLives && s > bestScore {
			best, bestScore, bestLives = b, s, lives
		}
	}
	return best
}

// mix spreads the bits of a key that was combined with a broker's seed (the finaliser of SplitMix64).
func mix(x uint64) uint64 {
	x ^= x >> 30
	x *= 0xbf58476d1ce4e5b9
	x ^= x >> 27
	x *= 0x94d049bb133111eb
	return x ^ x>>31
}
