package limit

import (
	"testing"
	"time"
)

func TestDegradedGatewaysThatMeasureAtDifferentTimesStayWithinTheCap(t *testing.T) {
	t.Parallel()
	const capacity, request = 9000, 10
	var gateways [3]Storage
	var stored int64
	now := time.Unix(1_800_000_000, 0)
	measure := func(s *Storage, after time.Duration) {
		now = now.Add(after)
		s.Measure(stored, now)
	}
	fill := func(s *Storage) {
		for now = now.Add(depositSlot); !s.Full(capacity, int64(len(gateways))); stored += request {
			s.Store(request, now, 0)
		}
	}
	for i := range gateways {
		measure(&gateways[i], 0)
	}
	for range 10 { // one gateway gets all traffic, and measures again whenever its share is used
		fill(&gateways[0])
		measure(&gateways[0], 250*time.Millisecond)
	}
	first := gateways[0]
	if first.Recent = append([]Deposit(nil), first.Recent...); !first.Measure(stored, now.Add(MeasurementLag)) || first.Full(capacity, 3) {
		t.Error("the gateway gets no new share when the others have measured again")
	}
	fill(&gateways[1])
	fill(&gateways[2])
	if stored < capacity || stored > capacity+3*request {
		t.Errorf("%d bytes are stored, want %d and at most a request per gateway", stored, capacity)
	}
}

func TestLosingRedisKeepsABlockButSetsNone(t *testing.T) {
	limit, now := int64(1000), time.Now()
	for _, blocked := range []bool{false, true} {
		s := Storage{Mirrored: true, Others: limit, Blocked: blocked, BlockLimit: limit}
		s.Detach(now)
		s.UpdateBlock(&limit, false) // a push that was in flight ends
		if !s.Full(limit, 1) {
			t.Errorf("blocked %t: an estimate at the limit does not refuse", blocked)
		}
		s.Measure(950, now.Add(time.Second))
		s.UpdateBlock(&limit, false)
		if got := s.Full(limit, 1); got != blocked {
			t.Errorf("blocked %t: full is %t after a measurement of 95 percent", blocked, got)
		}
	}
}
