package quota

import (
	"context"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/redispipe"
	"github.com/queengate/queengate/wire"
)

const measureEvery = 5 * time.Second

// measureRound lets an interval pass, and then measures the cluster as the storage monitors of all gateways would. The first gateway
// has the duty. It returns the number of measurements that went to Redis.
func (l *leaseTest) measureRound(bytes int64) (sent int) {
	l.t.Helper()
	l.pass(measureEvery)
	before, measured := l.roundTrips(), 0
	l.each(func(g *Limiter) {
		clusters, since := g.ClustersToMeasure(l.t.Context(), "cell", []uuid.UUID{l.cluster.ID}, measureEvery)
		for range clusters {
			measured++
			g.Measured(l.cluster, Usage{RetainedBytes: bytes, Since: since})
		}
	})
	if measured != 1 {
		l.t.Fatalf("the cluster was measured %d times in one round", measured)
	}
	return int(l.roundTrips() - before)
}

// newQuietCluster returns two gateways whose next measurement of 500 bytes would not go to Redis. The limit is 1,000 bytes.
func newQuietCluster(t *testing.T) *leaseTest {
	l := newLeaseTest(t, 2, 0, retained(1000))
	l.each(func(g *Limiter) { l.mustSend(g, bytesOf(250)) })
	l.measureRound(500)
	if l.measureRound(500) != 0 {
		t.Fatal("an unchanged measurement was sent again")
	}
	return l
}

func (l *leaseTest) storageUsed() int64 {
	return *l.gateways[0].Status(l.t.Context(), l.cluster, l.now).Limits[limitStorage].Used
}

func TestAPushAMinuteCostsOneMeasurementInRedis(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 2, 0, free)
	l.each(func(g *Limiter) { l.mustSend(g, bytesOf(0)) })
	for minute := range int64(3) {
		l.mustSend(l.gateways[minute%2], bytesOf(100))
		sent := 0
		for range time.Minute / measureEvery {
			sent += l.measureRound(100 * (minute + 1))
		}
		if sent != 1 {
			t.Errorf("minute %d: %d measurements went to Redis, want the one after the push", minute, sent)
		}
	}
}

// As much has expired as was pushed, so the brokers measure the same as before.
func TestAnUnchangedMeasurementCorrectsTheEstimateAfterAPush(t *testing.T) {
	t.Parallel()
	for gateway := range 2 {
		l := newQuietCluster(t)
		l.mustSend(l.gateways[gateway], bytesOf(100))
		l.measureRound(500)
		if used := l.storageUsed(); used != 500 {
			t.Errorf("after a push through gateway %d, the estimate is %d bytes, want 500", gateway, used)
		}
	}
}

func TestAChangedMeasurementOfAQuietClusterAppliesAtOnce(t *testing.T) {
	t.Parallel()
	l := newQuietCluster(t)
	l.measureRound(1000)
	_ = refused(t, l.gateways[1], l.cluster, bytesOf(1), l.now, wire.StorageQuotaExceeded, plans.LimitStorage)
	l.measureRound(900)
	l.mustSend(l.gateways[1], bytesOf(1))
}

func TestAnUnchangedMeasurementIsSentWhenRedisMayNeedIt(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(*leaseTest){
		"the limit is edited": func(l *leaseTest) { l.cluster = edited(l.cluster, retained(2000)) },
		"another gateway measured more": func(l *leaseTest) {
			l.pass(time.Second)
			l.gateways[1].Measured(l.cluster, Usage{RetainedBytes: 1000, Since: l.now})
			heard(l.gateways[1])
		},
		"Redis lost its data": func(l *leaseTest) {
			client := l.gateways[0].fleet().pipe.Client()
			client.Del(l.t.Context(), client.Keys(l.t.Context(), l.world.prefix+"*").Val()...)
		},
		"a gateway restored an old block": func(l *leaseTest) {
			f := l.gateways[1].fleet()
			f.pipe.Client().HSet(l.t.Context(), f.keysOf(l.cluster.ID).Storage, "blocked", 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := newQuietCluster(t)
			event(l)
			if l.measureRound(500) != 1 {
				t.Error("the measurement was not sent")
			}
		})
	}
}

// The second gateway last saw the storage while the cluster was blocked, and has only served reads since.
func TestAnOutageOfAReadingGatewayRestoresNoOldBlock(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 2, 0, limits(requestRate(60, 120), retained(1000)))
	writer, reader := l.gateways[0], l.gateways[1]
	l.measureRound(1000)
	_ = refused(t, reader, l.cluster, bytesOf(1), l.now, wire.StorageQuotaExceeded, plans.LimitStorage)
	l.measureRound(0)

	timeOut(reader)
	l.mustSend(reader, &Request{Cost: wire.CostRequest})
	reconnect(l.now, reader)
	l.mustSend(reader, &Request{Cost: wire.CostRequest})
	heard(reader)
	l.mustSend(writer, bytesOf(1))
}

// Retention can empty a cluster after its last request, which ends a block only while the cluster is measured.
func TestAClusterIsMeasuredForAMinuteAfterItWasLastServed(t *testing.T) {
	t.Parallel()
	l := newQuietCluster(t)
	for _, want := range []int{1, 0} {
		l.pass(servedFor - time.Second)
		if clusters, _ := l.gateways[0].ClustersToMeasure(t.Context(), "cell", nil, measureEvery); len(clusters) != want {
			t.Errorf("%d clusters are measured, want %d", len(clusters), want)
		}
	}
}

func TestTheMeasuringGatewayGetsAllClustersOfALargeCell(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 2, 0, free)
	served := make([]uuid.UUID, 2*dutyChunk+1)
	for i := range served {
		served[i] = uuid.New()
	}
	l.gateways[0].ClustersToMeasure(t.Context(), "cell", nil, measureEvery)
	l.gateways[1].ClustersToMeasure(t.Context(), "cell", served, measureEvery)
	l.pass(measureEvery)
	clusters, _ := l.gateways[0].ClustersToMeasure(t.Context(), "cell", nil, measureEvery)
	distinct := map[uuid.UUID]bool{}
	for _, id := range clusters {
		distinct[id] = true
	}
	if len(distinct) != len(served) {
		t.Errorf("got %d of %d clusters", len(distinct), len(served))
	}
}

type measureAsEmpty struct{}

func (measureAsEmpty) Measure(context.Context, *plans.Cluster) (Usage, error) {
	return Usage{ComputedAt: start}, nil
}

// blockFirstLane keeps the first gateway's calls in lane 0 from being sent.
func blockFirstLane(t *testing.T, l *leaseTest) (release func()) {
	busy := make(chan struct{})
	blocked, release := context.WithCancel(t.Context())
	slow := func(*redispipe.Call) { // stands for a slow round trip
		close(busy)
		<-blocked.Done()
	}
	l.gateways[0].fleet().pipe.Flush(0, &redispipe.Call{Script: redispipe.Month, Keys: []string{l.world.prefix + "slow"}, Then: slow})
	<-busy
	return release
}

// The push that it serves waits for the queue anyway, within redis.budget.
func TestAMeasurementForAPushDoesNotWaitForRedis(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 1, 0, free)
	g := l.gateways[0]
	g.measurer = measureAsEmpty{}
	defer blockFirstLane(t, l)()
	for range 2 * callsPerRound {
		c := clusterWith(free)
		c.ID[14] = 0 // selects the lane
		if !g.Remeasure(t.Context(), c) {
			t.Fatal("the measurement failed")
		}
	}
}

// A decision waits for all calls that are queued before it.
func TestMeasurementsDoNotPileUpBeforeDecisions(t *testing.T) {
	t.Parallel()
	l := newLeaseTest(t, 1, 0, free)
	g, pipe := l.gateways[0], &l.gateways[0].fleet().pipe
	release := blockFirstLane(t, l)
	longest := make(chan int, 1)
	go func() {
		queued := 0
		for range 10 * callsPerRound {
			c := clusterWith(free)
			c.ID[14] = 0 // selects the lane
			g.Measured(c, Usage{Since: start})
			queued = max(queued, pipe.Queued(0))
		}
		longest <- queued
	}()
	testkit.Eventually(t, time.Minute, "measurements are queued", func() bool { return pipe.Queued(0) >= callsPerRound })
	release()
	if queued := <-longest; queued > callsPerRound {
		t.Errorf("%d measurements were queued at once, want at most %d", queued, callsPerRound)
	}
}
