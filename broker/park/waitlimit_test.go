package park

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
)

func TestAtTheLimitTheTenantWithTheMostWaitsLosesItsOldest(t *testing.T) {
	bubble(t, func(t *testing.T, reg *Registry) {
		watch, watched := reg.Watch(key.Tenant, []Interest{{Queue: key.Queue}}), make(chan Wake, 1)
		go func() { watched <- watch.Wait(time.Now().Add(time.Minute), nil) }()
		synctest.Wait()
		var busy []*poll
		for range 99 {
			busy = append(busy, start(reg, key, Pin{}, time.Minute, nil))
		}
		quiet := Key{Tenant: uuid.New(), Queue: "q"}
		for range 2 {
			if p := start(reg, quiet, Pin{}, time.Minute, nil); p.over() {
				t.Errorf("the quiet tenant's poll ended with %v", p.wake)
			}
		}
		if <-watched != Full || !busy[0].over() || busy[0].wake != Full || busy[1].over() || reg.Waiting() != 100 {
			t.Errorf("want the busy tenant's watch and first poll to end with Full; %d are waiting", reg.Waiting())
		}
		reg.Drain()
	})
}
