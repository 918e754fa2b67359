//go:build compat

package e2e

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// Release 0.8.0 knows no cleanup policy. It must neither ignore one, nor lose it in a move, nor give its topic a retention.
func TestReleasedBrokersDoNotExpireCompactTopics(t *testing.T) {
	forReleases(t, 8, func(t *testing.T, rel release) {
		if rel.format() == 8 {
			compactTopicsSurvive(t, rel.server())
		}
	})
}

func compactTopicsSurvive(t *testing.T, old string) {
	s := &twoCells{dir: t.TempDir()}
	s.system = start(t, stack.Options{Dir: s.dir, Env: []string{movePayloadKey}, Args: []string{"--kafka", "127.0.0.1:0"}})
	dsn, addr := pgtest.DSN(t), testkit.FreeAddr(t)
	commandOutput(t, "env", "QUEENGATE_POSTGRES_DSN="+dsn, old, "migrate", "--set", "broker")
	broker := s.stack.NewBroker(t, "second", dsn, movePayloadKey)
	broker.Binary, broker.Args = old, []string{"--broker", addr}
	stack.StartServers(t, broker)
	t.Cleanup(broker.Kill)
	s.asOperator(t).want(201, "POST /cells", m{"slug": "second", "base_url": "http://" + addr, "class": "dedicated"})
	s.exec(t, "UPDATE queengate.cells SET class = 'dedicated', capacity_msgs_per_sec = 1e9") // as the plan of newMovable

	c := s.newMovable(t)
	k := newKafkaCluster(t, c.cluster)
	k.wantCode("create", k.tryCreate(k.client, "table", 1, "cleanup.policy", "compact"), nil)
	k.fill("table", 0, 3)
	c.operator.want(409, "POST /clusters/"+c.slug+"/move", m{"cell": "second"}) // its schema is the release's
	commandOutput(t, "env", "QUEENGATE_POSTGRES_DSN="+dsn, stack.Binary(t), "migrate", "--set", "broker")
	c.moveTo("second")

	k.wantCode("a policy at the release's broker", k.tryCreate(k.client, "new", 1, "cleanup.policy", "compact"), kerr.InvalidConfig)
	c.api.want(404, "GET /api/v1/resources/queues/new", nil)
	c.api.want(200, "POST /api/v1/configure", m{"queue": "table", "options": m{"leaseTime": 10}})
	c.api.want(500, "POST /api/v1/configure", m{"queue": "table", "options": m{"maxWaitTimeSeconds": 1}})

	c.moveTo("local")
	c.api.want(200, "GET /api/v1/resources/queues/table", nil).has(`{"options":{"cleanupPolicy":"compact","leaseTime":10,"maxWaitTimeSeconds":0}}`)
	if n := k.offsetAt("table", -1); n != 3 {
		t.Errorf("the topic ends at %d, want 3", n)
	}
}
