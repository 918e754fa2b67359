//go:build long && !race

package quota

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

// impatient is a client that offers a batch at a fixed interval, whatever Retry-After says.
type impatient struct {
	batch int
	every time.Duration
	// tries is how often it sends a body that is refused: 1 never returns, and -1 sends the same body for ever.
	tries int
}

// beside runs the client on the free plan, and every ten seconds a single message whose client obeys Retry-After. It
// returns that client's longest wait and most attempts, and the share of the rate that was used.
func (p impatient) beside(t *testing.T, limiters []*Limiter, seed uint64) (longest time.Duration, attempts int, used float64) {
	const rate, burst, duration = 20, 100, 70 * time.Second
	dice, c := rand.New(rand.NewPCG(seed, 0)), clusterWith(messageRate(rate, burst))
	admitted := 0
	offer := func(messages int, body uint64, now time.Time) (retryAfter time.Duration) {
		req := push(messages)
		req.Fingerprint = body
		if _, err := send(limiters[dice.IntN(len(limiters))], c, req, stored, now); err != nil {
			return time.Duration(err.RetryAfterSeconds()) * time.Second
		}
		if admitted += messages; float64(admitted) > burst+rate*now.Sub(start).Seconds() {
			t.Fatalf("at %v: more admitted than burst + rate x time", now.Sub(start))
		}
		return 0
	}
	body, tries := uint64(1), 0
	all := crowd{{at: start, step: func(who *caller) {
		refused := offer(p.batch, body, who.at) > 0
		if tries++; p.tries > 0 && (!refused || tries == p.tries) {
			body, tries = body+1, 0
		}
		who.at = who.at.Add(p.every + time.Duration(dice.IntN(3000))*time.Microsecond)
	}}}
	for at := 2 * time.Second; at < duration-10*time.Second; at += 10 * time.Second {
		began := start.Add(at + time.Duration(dice.IntN(2000))*time.Millisecond)
		all = append(all, &caller{at: began, step: func(who *caller) {
			who.attempts++
			wait := offer(1, 1<<40+uint64(at), who.at)
			who.at, who.done = who.at.Add(wait), wait == 0
			longest, attempts = max(longest, who.at.Sub(began)), max(attempts, who.attempts)
		}})
	}
	all.run(start.Add(duration))
	return longest, attempts, float64(admitted-burst) / (rate * duration.Seconds())
}

func TestImpatientClientsDoNotDelayOneThatObeys(t *testing.T) {
	t.Parallel()
	const often = 200 * time.Millisecond
	for name, p := range map[string]impatient{
		"one body for ever":           {20, often, -1},
		"never returning":             {20, often, 1},
		"three tries":                 {20, often, 3},
		"tries until admitted":        {20, often, 1000},
		"half the burst":              {50, often, -1},
		"half the burst until in":     {50, often, 1000},
		"single messages, one body":   {1, often / 8, -1},
		"single messages, each a new": {1, often / 8, 1},
	} {
		for gateways, seeds := range map[int]uint64{1: 30, 3: 1} {
			t.Run(fmt.Sprintf("%s/%d gateways", name, gateways), func(t *testing.T) {
				t.Parallel()
				for seed := range seeds {
					if wait, attempts, used := p.beside(t, gatewaysOf(t, gateways), seed); wait > 6*time.Second || attempts > 5 || used < 0.9 {
						t.Errorf("seed %d: %v, %d attempts and %.0f %% of the rate, want at most 6s, 5 and at least 90 %%", seed, wait, attempts, 100*used)
					}
				}
			})
		}
	}
}
