package park

import (
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
)

func TestProbesVisitOnlyQueuesWithLeases(t *testing.T) {
	bubble(t, func(t *testing.T, reg *Registry) {
		for range 1000 {
			reg.Join(Key{Tenant: uuid.New(), Queue: "idle"}, Pin{})
		}
		expect := func(n int) {
			t.Helper()
			reg.Strangers()
			if suspects, queues := len(reg.Suspects(10)), len(reg.probes.queues); suspects != n || queues != n {
				t.Errorf("%d suspects in %d visited queues, want %d", suspects, queues, n)
			}
		}
		waiter := reg.Join(key, Pin{})
		for last := range int64(2) {
			expect(0)
			waiter.ReadySet().Seed(Pending{Partition: 1, Last: last, Committed: last - 1, LeasedUntil: time.Now().Add(time.Minute)})
			expect(1)
			expect(1)
			reg.Release(key, 1, last, last)
		}
	})
}

// The rate limit that the probe saw may have been removed since.
func TestAProbeFromBeforeAReloadIsIgnored(t *testing.T) {
	bubble(t, func(t *testing.T, reg *Registry) {
		p := reg.Join(key, Pin{})
		load := func() {
			leased := []Pending{{Partition: 1, Last: 1, LeasedUntil: time.Now().Add(time.Second)}}
			if err := p.ReadySet().Prepare(1, func() ([]Pending, error) { return leased, nil }); err != nil {
				t.Fatal(err)
			}
		}
		load()
		s := reg.Suspects(1)[0]
		reg.ResetGroup(key)
		load()
		reg.Probed(s, &Pending{Partition: 1, Last: 1, VisibleAt: time.Now().Add(time.Hour)})
		if p.Wait(time.Now().Add(time.Minute), nil) != Ready {
			t.Error("the partition waits for the time that the old probe reported")
		}
	})
}

func TestTenantsShareTheProbesOfARound(t *testing.T) {
	bubble(t, func(t *testing.T, reg *Registry) {
		lease := func(k Key, partition int64) {
			reg.Join(k, Pin{}).ReadySet().Seed(Pending{Partition: partition, Last: 1, LeasedUntil: time.Now().Add(time.Minute)})
		}
		for partition := range int64(100) {
			lease(key, partition+2)
		}
		lease(Key{Tenant: uuid.New(), Queue: "q"}, 1)
		for range 100 { // queues are visited in random order
			found := reg.Suspects(10)
			if len(found) != 10 || !slices.ContainsFunc(found, func(s Suspect) bool { return s.Partition == 1 }) {
				t.Fatalf("want 10 suspects with the quiet tenant's, got %v", found)
			}
		}
	})
}
