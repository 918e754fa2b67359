//go:build long

package quota

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/redistest"
)

// Data loss in Redis does not reset the quota: the control database and the gateways restore the usage.
func TestMonthlyUsageSurvivesRedisDataLoss(t *testing.T) {
	for name, fault := range map[string][2]func(*redistest.Server){
		"flushed":         {func(s *redistest.Server) { s.Do("FLUSHALL") }, func(*redistest.Server) {}},
		"killed, emptied": {(*redistest.Server).Kill, (*redistest.Server).Start},
	} {
		t.Run(name, func(t *testing.T) {
			eachUsageTest(t, true, allowance(3000), func(t *testing.T, o *usageTest) {
				for range 1500 {
					o.offer(o.limiters[o.random.IntN(len(o.limiters))], 1, 10)
				}
				fault[0](o.server)
				for range 100 { // at once: nothing was saved since, and nobody has looked
					o.offer(o.limiters[o.random.IntN(len(o.limiters))], 1, 10)
				}
				o.pass(2 * time.Second)
				fault[1](o.server)
				o.pass(2 * time.Second)
				o.storm(20, 7)
				o.drain()
				o.pass(2 * time.Second)
				o.drain()
				if o.stored != 3000 {
					t.Errorf("%d messages were stored, want 3000", o.stored)
				}
			}, 1, 3)
		})
	}
}

// After data loss, Redis regains the usage of an idle gateway, so busy gateways do not continue from outdated totals:
// at once from the database, or with the next heartbeat if that is unavailable.
func TestIdleGatewaysUsageSurvivesRedisDataLoss(t *testing.T) {
	flush := func(o *usageTest) { o.server.Do("FLUSHALL") }
	restart := func(o *usageTest) {
		o.server.Kill()
		o.pass(2 * time.Second) // in which heartbeats find out
		o.server.Start()
	}
	older := func(o *usageTest) {
		restart(o)
		o.server.Do("SET", o.world.prefix+":"+layout+":{gateways}:state", o.limiters[0].fleet().identity.Load())
	}
	for name, test := range map[string]struct {
		fault func(*usageTest)
		down  bool // the database, before the fault and after it
		beats time.Duration
	}{
		"flushed":                              {fault: flush},
		"flushed, a heartbeat later":           {fault: flush, beats: 1200 * time.Millisecond},
		"flushed without the database":         {fault: flush, down: true, beats: 1200 * time.Millisecond},
		"killed, emptied":                      {fault: restart, beats: 2 * time.Second},
		"killed, emptied without the database": {fault: restart, down: true, beats: 2 * time.Second},
		"killed, back from an older snapshot, without the database": {fault: older, down: true, beats: 2 * time.Second},
		"flushed again within a second": {fault: func(o *usageTest) {
			flush(o)
			o.offer(o.limiters[1], 1, 10) // it reads the month, which goes on
			o.offer(o.limiters[0], 30, 10)
			_ = o.limiters[0].SaveMonths(o.t.Context())
			flush(o)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			eachUsageTest(t, true, allowance(3000), func(t *testing.T, o *usageTest) {
				idle, others := o.limiters[0], o.limiters[1:]
				for _, g := range others {
					o.offer(g, 1, 10)
				}
				o.pass(time.Second)
				for o.stored < 2920 {
					o.offer(idle, 1, 10)
				}
				o.pass(12 * time.Second) // it is idle, and all is told and saved
				o.months.set(func(f *fakeMonthStore) { f.down = test.down })
				test.fault(o)
				o.pass(test.beats)
				for range 10 {
					for _, g := range others {
						o.offer(g, 50, 10)
					}
				}
				o.pass(time.Second) // what was taken ahead comes back
				for _, g := range others {
					for o.offer(g, 1, 10) {
					}
				}
				if o.stored != 3000 {
					t.Errorf("%d messages were stored, want 3000", o.stored)
				}
			}, 3)
		})
	}
}
