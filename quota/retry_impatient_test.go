package quota

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

func TestImmediateRetriesReserveNothing(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 3} {
		limiters, c, now := gatewaysOf(t, n), clusterWith(messageRate(1, 10)), start
		for i, try := range []struct {
			messages int
			body     uint64
			admitted bool
		}{{6, 1, true}, {6, 2, false}, {6, 2, false}, {6, 2, false}, {6, 2, false}, {4, 3, true}} {
			req := push(try.messages)
			req.Fingerprint, now = try.body, now.Add(20*time.Millisecond)
			if _, err := send(limiters[i%n], c, req, stored, now); (err == nil) != try.admitted {
				t.Errorf("%d gateways, request %d: %v", n, i, err)
			}
		}
	}
}

func TestARaisedRateDropsTheTicketsOfTheOldOne(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 3} {
		limiters, c, now := gatewaysOf(t, n), clusterWith(messageRate(0.001, 3)), start
		admitted := func(requests int) (count int) {
			for i := range requests {
				req := push(1)
				req.Fingerprint, now = 1, now.Add(20*time.Millisecond)
				if _, err := send(limiters[i%n], c, req, stored, now); err == nil {
					count++
				}
			}
			return count
		}
		if got := admitted(9); got != 3 {
			t.Fatalf("%d gateways admitted %d requests, want the burst of 3", n, got)
		}
		c = edited(c, messageRate(1000, 2000))
		admitted(n) // each gateway learns of the new rate, while the bucket is still empty
		if got := admitted(9); got != 9 {
			t.Errorf("%d gateways admitted %d of 9 requests under the raised rate", n, got)
		}
	}
}

// A client that has stopped repeating a refused request finds every token that the plan has added since.
func TestRepeatedRefusalsCostNoTokens(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	const ms = time.Millisecond
	for _, n := range []int{1, 3} {
		limiters := gatewaysOf(t, n)
		for _, tc := range []struct {
			every, until time.Duration // of the repeats
			resume       time.Duration
			want         int
		}{
			{20 * ms, 700 * ms, 2200 * ms, 2},
			{20 * ms, 800 * ms, 2200 * ms, 2},
			{20 * ms, 980 * ms, 2200 * ms, 2},
			{100 * ms, 900 * ms, 2200 * ms, 2},
			{400 * ms, 800 * ms, 2200 * ms, 2},
			{20 * ms, 800 * ms, 3200 * ms, 3},
			{30 * ms, 1020 * ms, 3200 * ms, 2}, // until it is admitted
			{30 * ms, 2900 * ms, 4200 * ms, 2},
		} {
			for _, sameBody := range []bool{true, false} {
				c, sent := clusterWith(requestRate(1, 3)), 0
				admitted := func(body uint64, at time.Duration) bool {
					sent++
					_, err := send(limiters[sent%n], c, &Request{Fingerprint: body}, Outcome{}, start.Add(at))
					return err == nil
				}
				for range 3 {
					admitted(1, 0)
				}
				for at := time.Duration(0); at <= tc.until; at += tc.every {
					admitted(1, at)
				}
				got := 0
				for i := range uint64(4) {
					body := 2 + i
					if sameBody {
						body = 1
					}
					if admitted(body, tc.resume+time.Duration(i)*ms) {
						got++
					}
				}
				if got != tc.want {
					t.Errorf("%d gateways, repeats every %v until %v, same body %v: %d requests pass at %v, want %d",
						n, tc.every, tc.until, sameBody, got, tc.resume, tc.want)
				}
			}
		}
	}
}
