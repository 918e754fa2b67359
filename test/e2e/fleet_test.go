//go:build system || long

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// fleet is three brokers with a mesh on one database, and two gateways in front of them, each a process.
type fleet struct {
	t        *testing.T
	db       *pgxpool.Pool
	stack    *stack.Stack
	brokers  []*stack.Server
	gateways []*stack.Server
	cluster  string
	key      string
	client   *http.Client
}

// startFleet starts a fleet with one unlimited cluster, which may use spread brokers.
func startFleet(t *testing.T, spread int, o stack.Options) *fleet {
	t.Helper()
	o.Gateways, o.Brokers = 2, 3
	o.Env = append([]string{"QUEENGATE_POSTGRES_BROKER_POOL=6", "QUEENGATE_POSTGRES_CONTROL_POOL=2", "QUEENGATE_LOG_LEVEL=warn", stack.NoAuthThrottle}, o.Env...)
	s := stack.New(t, o)
	db, err := pgxpool.New(t.Context(), cmp.Or(s.ControlDSN, s.DSN))
	noError(t, err)
	t.Cleanup(db.Close)
	f := &fleet{t: t, db: db, stack: s, brokers: s.Brokers, gateways: s.Gateways, cluster: s.Cells[0].ClusterID, key: s.Cells[0].Key}
	f.client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}, Timeout: 60 * time.Second}
	t.Cleanup(f.client.CloseIdleConnections)
	_, err = db.Exec(t.Context(), sqlUnlimitedBut, f.cluster, unlimited, "{}")
	noError(t, err)
	_, err = db.Exec(t.Context(), `SELECT queengate.set_cluster_spread($1::uuid, $2)`, f.cluster, spread)
	noError(t, err)
	s.Start(t)
	return f
}

func (f *fleet) addGateway() {
	g := f.stack.NewGateway(f.t)
	f.start(g)
	f.gateways = append(f.gateways, g)
}

func (f *fleet) start(s *stack.Server) {
	f.t.Helper()
	stack.StartServers(f.t, s)
}

// serving waits until both gateways say whether they send new requests to a broker.
func (f *fleet) serving(b *stack.Server, want float64) {
	f.t.Helper()
	for _, g := range f.gateways {
		testkit.Eventually(f.t, testkit.Patience, fmt.Sprintf("%s to be serving: %v", b.Addr, want), func() bool {
			return metric(f.t, "http://"+g.Ops+"/metrics", "queengate_proxy_broker_up", `broker="`+b.Addr+`"`, `probe="serving"`) == want
		})
	}
}

// consumed waits until a group has nothing left of a queue: what counts is where its cursors stand, whatever became of
// the answers to its acks.
func (f *fleet) consumed(queue, group string) {
	f.t.Helper()
	testkit.Eventually(f.t, time.Minute, "the group to have all of "+queue, func() bool {
		r, err := f.call(f.t.Context(), 0, "GET", "/api/v1/resources/queues/"+queue+"/depth?group="+group, nil)
		if err != nil || r.status != http.StatusOK {
			f.t.Fatalf("depth: %v %d %s", err, r.status, r.body)
		}
		return decode[struct{ Pending int }](f.t, r.body).Pending == 0
	})
}

// stored reads a queue to its end, as a group that has never read it, and counts its transaction ids.
func (f *fleet) stored(queue string) map[string]int {
	f.t.Helper()
	found := map[string]int{}
	for {
		r, err := f.call(f.t.Context(), 0, "GET", "/api/v1/pop/queue/"+queue+"?batch=1000&partitions=10&autoAck=true&consumerGroup=audit&subscriptionMode=all", nil)
		if err != nil || r.status >= 300 || r.header.Get("X-Queen-Degraded") != "" {
			f.t.Fatalf("audit: %v %d %v %s", err, r.status, r.header, r.body)
		}
		if r.status == http.StatusNoContent {
			return found
		}
		for _, msg := range decode[popAnswer](f.t, r.body).Messages {
			found[msg.TransactionID]++
		}
	}
}

// call sends one request through gateway n.
func (f *fleet) call(ctx context.Context, n int, method, path string, body any) (reply, error) {
	r, err := jsonClient("http://"+f.gateways[n%len(f.gateways)].Addr, f.client, f.key).Try(ctx, method, path, body)
	return reply{r.Status, r.Header, r.Body}, err
}
