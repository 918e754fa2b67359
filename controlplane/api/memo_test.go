package control

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestMemoBoundsTheTimeSpentLoading(t *testing.T) {
	t.Parallel()
	for name, failure := range map[string]error{"result": nil, "failure": errors.New("down")} {
		synctest.Test(t, func(t *testing.T) {
			var m memo[int]
			loads := 0
			load := func(ctx context.Context) (int, error) {
				time.Sleep(time.Second)
				loads++
				return loads, errors.Join(failure, ctx.Err())
			}
			impatient, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			defer cancel()
			if _, err := m.get(impatient, "k", time.Minute, load); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: got %v, want the caller's deadline", name, err)
			}
			var dashboards sync.WaitGroup
			for range 20 {
				dashboards.Go(func() {
					for end := time.Now().Add(50 * time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
						if _, err := m.get(t.Context(), "k", time.Minute, load); !errors.Is(err, failure) {
							t.Errorf("%s: got %v", name, err)
						}
					}
				})
			}
			if dashboards.Wait(); loads != 5 {
				t.Errorf("%s: got %d loads in 50 s, want one every 11 s", name, loads)
			}
		})
	}
}
