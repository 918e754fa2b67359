package upstream

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
)

// testPool is a pool of n brokers that nobody probes.
func testPool(n int) *Pool {
	p := newPool(slog.New(slog.DiscardHandler), "c1", 0)
	addresses := make([]string, n)
	for i := range addresses {
		addresses[i] = fmt.Sprintf("10.0.0.%d:6632", i)
	}
	p.setBrokers(addresses, func(*Broker) {})
	return p
}

// fixedKey returns the key of the ith tenant. Random tenants would sometimes be spread unevenly by chance.
func fixedKey(i int) uint64 { return HashKey(uuid.NewSHA1(uuid.Nil, fmt.Append(nil, i)), 0) }

func TestTenantsAreSpreadEvenly(t *testing.T) {
	t.Parallel()
	const tenants = 3000
	for _, n := range []int{2, 3, 5, 16} {
		p := testPool(n)
		count := map[*Broker]int{}
		for i := range tenants {
			key := fixedKey(i)
			b := p.Pick(key, NeedReady, nil)
			if b != p.Fallback(key) || b != p.Pick(key, NeedLive, nil) {
				t.Fatal("a tenant has two brokers")
			}
			count[b]++
		}
		even := tenants / n
		for b, got := range count {
			if got < even*7/10 || got > even*13/10 {
				t.Errorf("of %d brokers %s has %d of %d tenants, want about %d", n, b.Address, got, tenants, even)
			}
		}
	}
}

func TestOnlyTheTenantsOfALostBrokerMove(t *testing.T) {
	t.Parallel()
	const tenants = 3000
	p := testPool(3)
	before := map[uint64]*Broker{}
	for range tenants {
		key := HashKey(uuid.New(), 0)
		before[key] = p.Pick(key, NeedReady, nil)
	}
	changes := p.Changes()
	lost := p.Brokers()[1]
	lost.recordDialFailure()
	select {
	case <-changes:
	default:
		t.Error("nobody is told")
	}
	for key, b := range before {
		now := p.Pick(key, NeedReady, nil)
		if b != lost && now != b || now == lost {
			t.Fatalf("a tenant moved from %s to %s", b.Address, now.Address)
		}
		if other := p.Pick(key, NeedReady, []*Broker{now}); other == now || other == lost {
			t.Fatal("a second attempt goes to the same broker")
		}
	}
}

func TestANewBrokerTakesTenantsFromAllAndGivesNoneAway(t *testing.T) {
	t.Parallel()
	const tenants = 3000
	p := testPool(3)
	before := map[uint64]string{}
	for range tenants {
		key := HashKey(uuid.New(), 0)
		before[key] = p.Pick(key, NeedReady, nil).Address
	}
	const fourth = "10.0.1.1:6632"
	p.setBrokers([]string{"10.0.0.0:6632", "10.0.0.1:6632", "10.0.0.2:6632", fourth}, func(*Broker) {})
	moved := map[string]int{}
	for key, was := range before {
		if now := p.Pick(key, NeedReady, nil).Address; now != was {
			if now != fourth {
				t.Fatalf("a tenant moved from %s to %s", was, now)
			}
			moved[was]++
		}
	}
	total := 0
	for was, n := range moved {
		total += n
		if n < tenants/12*6/10 || n > tenants/12*14/10 {
			t.Errorf("%s gave %d tenants, want about %d", was, n, tenants/12)
		}
	}
	if total < tenants/4*8/10 || total > tenants/4*12/10 {
		t.Errorf("%d tenants moved, want about %d", total, tenants/4)
	}
}

func TestSlowStartReturnsTenantsGradually(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const tenants = 2000
		p := testPool(3)
		p.slowStart = 10 * time.Second
		back := p.Brokers()[0]
		var keys []uint64
		for i := 0; len(keys) < tenants; i++ {
			if key := fixedKey(i); p.Pick(key, NeedReady, nil) == back {
				keys = append(keys, key)
			}
		}
		back.recordDialFailure()
		for range healthyThreshold {
			back.recordProbe(livez, probeResult{responded: true, ok: true}, back.faultCount(), time.Now())
			back.recordProbe(readyz, probeResult{responded: true, ok: true}, back.faultCount(), time.Now())
		}
		has := map[uint64]bool{}
		for second := range 11 {
			n := 0
			for _, key := range keys {
				at := p.Pick(key, NeedReady, nil) == back
				if has[key] && !at {
					t.Fatal("a tenant that was given back went away again")
				}
				if has[key] = at; at {
					n++
				}
			}
			if want := tenants * second / 10; n < want-tenants/20 || n > want+tenants/20 {
				t.Errorf("after %d s the broker has %d of its tenants, want about %d", second, n, want)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestSlowStartIsSkippedWithoutAlternative(t *testing.T) {
	t.Parallel()
	p := testPool(2)
	p.slowStart = time.Hour
	for _, b := range p.Brokers() {
		b.recoveredAt.Store(time.Now().UnixNano())
	}
	key := HashKey(uuid.New(), 0)
	if b := p.Pick(key, NeedReady, nil); b == nil || b != p.Fallback(key) {
		t.Errorf("got %v, want the owner", b)
	}
}
