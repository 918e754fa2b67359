//go:build system

package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/queengate/queengate/wire"
)

// Two sessions at one partition, in every order of their steps: what comes of it is what comes of some order of the calls.
func TestTwoSessionsInEveryOrderOfTheirSteps(t *testing.T) {
	t.Parallel()
	back, end := wire.Seek{At: time.Unix(0, 0)}, wire.Seek{ToEnd: true}
	for name, c := range map[string]struct {
		prepare func(*scene)
		a, b    []op
	}{
		"push and push with an id in common": {func(*scene) {}, []op{pushes("x", "a")}, []op{pushes("x", "b")}},
		"push and retention":                 {retained, []op{pushes("new")}, []op{trims}},
		"retention and retention":            {retained, []op{trims}, []op{trims}},
		"pop and retention":                  {retained, []op{pops(1, false)}, []op{trims}},
		"pop and pop":                        {func(sc *scene) { sc.stored(4) }, []op{pops(1, false)}, []op{pops(2, false)}},
		"pop and push": {
			func(sc *scene) { sc.stored(2); pops(0, true)(sc.store, sc) }, []op{pops(1, false)}, []op{pushes("new")},
		},
		"pop and ack":                        {leased, []op{pops(1, false)}, []op{acks(0, wire.AckCompleted, false, 1)}},
		"pop and nack":                       {leased, []op{pops(1, false)}, []op{acks(0, wire.AckFailed, true, 1)}},
		"ack and dead letter":                {leased, []op{acks(0, wire.AckCompleted, true, 0)}, []op{acks(0, wire.AckDLQ, false, 1)}},
		"ack and expiry, with the next pop":  {leased, []op{acks(0, wire.AckCompleted, false, 1)}, []op{expires, pops(1, false)}},
		"nack and expiry, with the next pop": {leased, []op{acks(0, wire.AckFailed, false, 0)}, []op{expires, pops(1, false)}},
		"extend and expiry, with the next pop": {
			leased,
			[]op{func(s *Store, sc *scene) verdict {
				renewed, err := extendLease(sc.ctx, s, sc.tenant, sc.workers[0], int32(2*sceneLease/time.Second))
				if err != nil {
					return failed(err)
				}
				return verdict{fmt.Sprintf("extended %d", len(renewed)), false}
			}},
			[]op{expires, pops(1, false)},
		},
		"seek back and pop":    {func(sc *scene) { leased(sc); expires(sc.store, sc) }, []op{seeks(back)}, []op{pops(1, false)}},
		"seek on and auto ack": {func(sc *scene) { sc.stored(4) }, []op{seeks(end)}, []op{pops(1, true)}},
		"seek and ack":         {leased, []op{seeks(back)}, []op{acks(0, wire.AckCompleted, false, 1)}},
		"delete queue and push": {
			func(sc *scene) { sc.stored(2) }, []op{deletesQueue}, []op{pushes(txn(0))},
		},
		"delete queue and ack":   {leased, []op{deletesQueue}, []op{acks(0, wire.AckCompleted, false, 1)}},
		"delete group and pop":   {func(sc *scene) { leased(sc); expires(sc.store, sc) }, []op{deletesGroup}, []op{pops(1, false)}},
		"delete group and ack":   {leased, []op{deletesGroup}, []op{acks(0, wire.AckCompleted, false, 1)}},
		"transaction and ack":    {leased, []op{transacts(0, 1)}, []op{acks(0, wire.AckCompleted, false, 1)}},
		"transaction and push":   {leased, []op{transacts(0, 1)}, []op{pushes("transacted")}},
		"transaction and expiry": {leased, []op{transacts(0, 1)}, []op{expires, pops(1, false)}},
		"register and push":      {strange, []op{registers(Seed{Mode: wire.SeedNew}), seedsOwed}, []op{pushes("new")}},
		"register and register":  {strange, []op{registers(Seed{Mode: wire.SeedNew}), seedsOwed}, []op{registers(Seed{Mode: wire.SeedAll})}},
		"register and delete":    {strange, []op{registers(Seed{Mode: wire.SeedAll}), seedsOwed}, []op{deletesGroup}},
		"seed and delete group":  {owed, []op{seedsOwed}, []op{deletesGroup}},
		"seed and push":          {owed, []op{seedsOwed}, []op{pushes("new")}},
		"seed and seed":          {owed, []op{seedsOwed}, []op{seedsOwed}},
		"seed and seek back":     {owed, []op{seedsOwed}, []op{seeks(back)}},
		"seed and a first pop": {
			func(sc *scene) { owed(sc); pushes("new")(sc.store, sc) },
			[]op{seedsOwed},
			[]op{func(s *Store, sc *scene) verdict {
				if err := s.seedCursors(sc.ctx, []int64{sc.lane.id}, []string{stageGroup}); err != nil {
					return failed(err)
				}
				return pops(1, false)(s, sc)
			}},
		},
		"small: register and push":         {small, []op{registers(Seed{Mode: wire.SeedNew})}, []op{pushes("new")}},
		"small: register and delete group": {small, []op{registers(Seed{Mode: wire.SeedAll})}, []op{deletesGroup}},
		"replay and retention":             {deadAndOld, []op{replays}, []op{trims}},
		"replay and replay":                {deadAndOld, []op{replays}, []op{replays}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			newStage(t).play(c.prepare, c.a, c.b)
		})
	}
}
