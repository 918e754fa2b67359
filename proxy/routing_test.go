package proxy

import (
	"log/slog"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/wire"
)

// TestRequestsOfASpreadClusterGoByTheirQueue holds that everything that concerns a queue goes one way, whether it names
// the queue or only an id of it.
func TestRequestsOfASpreadClusterGoByTheirQueue(t *testing.T) {
	t.Parallel()
	const queue = "orders"
	share := wire.QueueShare(queue)
	lease, partition := share.Stamp(uuid.New()).String(), share.Stamp(uuid.New()).String()
	foreign := (share + 1).Stamp(uuid.New()).String()
	cluster := &plans.Cluster{BrokerTenant: uuid.New(), Spread: 8}
	plain := *cluster
	plain.Spread = 1
	for name, c := range map[string]struct {
		method, path, body string
		pop                wire.PopQuery
		want               wire.Share
		free               bool // by the tenant
	}{
		"push":                         {method: "POST", path: "/api/v1/push", body: `{"items":[{"queue":"orders","payload":1},{"queue":"b","payload":1}]}`, want: share},
		"pop":                          {method: "GET", path: "/api/v1/pop/queue/orders", want: share},
		"pop of a partition":           {method: "GET", path: "/api/v1/pop/queue/orders/partition/p", want: share},
		"discovery":                    {method: "GET", path: "/api/v1/pop", pop: wire.PopQuery{Namespace: "n", Task: "t"}, want: wire.ScopeShare("n", "t")},
		"ack by lease":                 {method: "POST", path: "/api/v1/ack", body: `{"transactionId":"t","partitionId":"` + foreign + `","leaseId":"` + lease + `"}`, want: share},
		"ack without a lease":          {method: "POST", path: "/api/v1/ack", body: `{"transactionId":"t","partitionId":"` + partition + `"}`, want: share},
		"batch ack":                    {method: "POST", path: "/api/v1/ack/batch", body: `{"acknowledgments":[{"transactionId":"t","partitionId":"` + partition + `"},{"transactionId":"t","partitionId":"` + foreign + `"}]}`, want: share},
		"ack by ids that tell nothing": {method: "POST", path: "/api/v1/ack", body: `{"transactionId":"t","partitionId":"` + uuid.NewString() + `","leaseId":"x"}`, free: true},
		"empty batch ack":              {method: "POST", path: "/api/v1/ack/batch", body: `{"acknowledgments":[]}`, free: true},
		"extend":                       {method: "POST", path: "/api/v1/lease/" + lease + "/extend", want: share},
		"transaction by lease":         {method: "POST", path: "/api/v1/transaction", body: `{"operations":[{"type":"push","items":[{"queue":"b","payload":1}]}],"requiredLeases":["` + lease + `"]}`, want: share},
		"transaction by ack":           {method: "POST", path: "/api/v1/transaction", body: `{"operations":[{"type":"push","items":[{"queue":"b","payload":1}]},{"type":"ack","transactionId":"t","partitionId":"` + partition + `"}]}`, want: share},
		"transaction of pushes":        {method: "POST", path: "/api/v1/transaction", body: `{"operations":[{"type":"push","items":[{"queue":"orders","payload":1}]}]}`, want: share},
		"configure":                    {method: "POST", path: "/api/v1/configure", body: `{"queue":"orders"}`, want: share},
		"fetch":                        {method: "POST", path: "/api/v1/fetch", body: `{"entries":[{"queue":"orders","partition":"p","offset":0}]}`, want: share},
		"changed partitions":           {method: "POST", path: "/api/v1/partitions/changed", body: `{"entries":[{"queue":"orders"}]}`, want: share},
		"seek": {
			method: "POST", path: "/api/v1/consumer-groups/g/queues/orders/seek", body: `{"toEnd":true}`, want: share,
		},
		"depth":    {method: "GET", path: "/api/v1/resources/queues/orders/depth", want: share},
		"message":  {method: "GET", path: "/api/v1/messages/" + partition + "/t", want: share},
		"overview": {method: "GET", path: "/api/v1/resources/overview", free: true},
		"groups":   {method: "GET", path: "/api/v1/consumer-groups/orders", free: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			route, params, err := wire.Match(c.method, []byte(c.path))
			if err != nil {
				t.Fatal(err)
			}
			measured := func(cl *plans.Cluster) *exchange {
				ex := &exchange{route: route, params: params, pop: c.pop, cluster: cl}
				if _, e := measure(ex, []byte(c.body)); e != nil {
					t.Fatal(e)
				}
				return ex
			}
			ex := measured(cluster)
			if ex.shared == c.free || ex.shared && ex.share != c.want {
				t.Errorf("share %d (%v), want %d", ex.share, ex.shared, c.want)
			}
			want := uint64(c.want) % 8
			if c.free {
				want = 0
			}
			if ex.brokerKey() != upstream.HashKey(cluster.BrokerTenant, want) {
				t.Error("the key is another one")
			}
			if ex := measured(&plain); ex.shared || ex.brokerKey() != upstream.HashKey(plain.BrokerTenant, 0) {
				t.Error("a cluster that is not spread goes by more than its tenant")
			}
		})
	}
}

func TestSharesAreEvenAndTheFirstKeepsItsBroker(t *testing.T) {
	t.Parallel()
	p := unprobedPool(t, "http://10.0.0.0:6632", "http://10.0.0.1:6632", "http://10.0.0.2:6632")
	count := map[*upstream.Broker]int{}
	const clusters, spread = 200, 16
	for n := range clusters {
		tenant := uuid.NewSHA1(uuid.Nil, []byte{byte(n)}) // random tenants would sometimes be spread unevenly by chance
		for i := range uint64(spread) {
			count[p.Pick(upstream.HashKey(tenant, i), upstream.NeedReady, nil)]++
		}
		ex := exchange{cluster: &plans.Cluster{BrokerTenant: tenant, Spread: spread}, shared: true, share: spread}
		if ex.brokerKey() != upstream.HashKey(tenant, 0) {
			t.Fatal("the first share is not where the tenant was")
		}
	}
	for b, n := range count {
		if even := clusters * spread / 3; n < even*9/10 || n > even*11/10 {
			t.Errorf("%s has %d shares, want about %d", b.Address, n, even)
		}
	}
}

// unprobedPool returns a pool whose brokers are never probed.
func unprobedPool(t testing.TB, urls ...string) *upstream.Pool {
	t.Helper()
	cfg := upstream.Config{Brokers: map[string][]string{"c1": urls}, ConnectTimeout: testkit.Patience, MaxIdleConns: 64}
	pools := upstream.NewPools(slog.New(slog.DiscardHandler), cfg, nil)
	pools.Close() // pools created after Close start no probes
	t.Cleanup(pools.Close)
	p, err := pools.Get(nil, "c1")
	if err != nil {
		t.Fatal(err)
	}
	return p
}
