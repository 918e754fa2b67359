// Package e2e tests the whole system through its real processes: `queengate up` as it is built, real PostgreSQL, real
// sockets. It holds only tests.
package e2e

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/migrations"
)

func TestMain(m *testing.M) { stack.Main(m, stack.NoAuthThrottle) }

// system is a running `queengate up` with a connection to its database.
type system struct {
	stack *stack.Stack
	proc  *launch.Process
	db    *pgxpool.Pool
	probe *probe
}

// probe is the demo cluster, which tests use only to learn how far the gateway has followed.
type probe struct {
	once    sync.Once
	cluster string
}

var sharedSystem struct {
	once sync.Once
	*system
}

// shared returns the one system of the tests that create clusters of their own and disturb no other.
func shared(t *testing.T) *system {
	t.Helper()
	s := stack.Shared(t)
	sharedSystem.once.Do(func() { sharedSystem.system = connect(t, s) })
	return sharedSystem.system
}

// start runs a system of the test's own, without the throttle of invalid keys, which package proxy tests.
func start(t testing.TB, o stack.Options) *system {
	t.Helper()
	o.Env = append([]string{stack.NoAuthThrottle}, o.Env...)
	s := connect(t, stack.Start(t, o))
	t.Cleanup(s.db.Close)
	return s
}

func connect(t testing.TB, s *stack.Stack) *system {
	t.Helper()
	db, err := pgxpool.New(context.Background(), s.Up.Credentials.PostgresDSN)
	if err != nil {
		t.Fatal(err)
	}
	return &system{stack: s, proc: s.Up.Process, db: db, probe: &probe{}}
}

// stop shuts the system down before the test ends.
func (s *system) stop(t testing.TB) {
	t.Helper()
	s.db.Close()
	s.stack.Up.Stop(t)
}

// migratedDSN is a new database of the test server that has both schemas, which saves a system a second at its start.
func migratedDSN(t *testing.T) string {
	t.Helper()
	return pgtest.DSN(t, migrations.Broker, migrations.Gateway)
}

// cluster is a tenant of one test with its own keys and plan.
type cluster struct {
	*system
	id, slug                            string
	full, produce, consume, admin, read string
	client                              *http.Client
}

var clusterSerial atomic.Int64

// newCluster makes a cluster whose plan is unlimited but for overrides, a JSON object of limits.
func (s *system) newCluster(t *testing.T, overrides string) *cluster {
	t.Helper()
	ctx := t.Context()
	c := &cluster{system: s, slug: fmt.Sprintf("c%d-%d", os.Getpid(), clusterSerial.Add(1))}
	// In one transaction, so that the gateway loads one change instead of eight.
	err := pgx.BeginFunc(ctx, s.db, func(tx pgx.Tx) error {
		const create = `SELECT queengate.create_cluster(queengate.create_tenant($1, $1), $1, 'dedicated-s',
			(SELECT slug FROM queengate.cells LIMIT 1))::text`
		if err := tx.QueryRow(ctx, create, c.slug).Scan(&c.id); err != nil {
			return err
		}
		var batch pgx.Batch
		batch.Queue(sqlUnlimitedBut, c.id, unlimited, cmp.Or(overrides, "{}"))
		for key, scopes := range map[*string][]string{
			&c.full:    {"produce", "consume", "admin", "read"},
			&c.produce: {"produce"}, &c.consume: {"consume"}, &c.admin: {"admin"}, &c.read: {"read"},
		} {
			var args []any
			*key, args = randomKey(c.id, scopes)
			batch.Queue(sqlIssueKey, args...)
		}
		return tx.SendBatch(ctx, &batch).Close()
	})
	if err != nil {
		t.Fatal(err)
	}
	c.client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}, Timeout: 60 * time.Second}
	t.Cleanup(c.client.CloseIdleConnections)
	c.settle(t)
	return c
}

const unlimited = `{"max_req_per_sec":null,"req_burst":null,"max_msgs_per_sec":null,"msgs_burst":null,"max_queues":null,
	"max_partitions_per_queue":null,"max_parked_pops":null,"max_payload_bytes":null,"max_batch_items":null,"max_body_bytes":null,
	"max_retained_bytes":null,"max_retention_seconds":null,"monthly_msgs_quota":null,"max_bytes_per_sec":null,"bytes_burst":null}`

// sqlUnlimitedBut lifts those limits of $2 that the database knows, which may be of an earlier release, and sets those of $3.
const sqlUnlimitedBut = `SELECT queengate.set_limit_override($1::uuid, jsonb_object_agg(key, value) || $3::jsonb) FROM jsonb_each($2::jsonb)
	WHERE key IN (SELECT attname FROM pg_attribute WHERE attrelid = 'queengate.plans'::regclass)`

// override sets the limits of the cluster: unlimited but for the given ones.
func (c *cluster) override(t *testing.T, overrides string) {
	t.Helper()
	if overrides == "" {
		overrides = "{}"
	}
	c.exec(t, sqlUnlimitedBut, c.id, unlimited, overrides)
}

const sqlIssueKey = `SELECT queengate.issue_api_key($1::uuid, $2, $3, NULL, $4)`

// randomKey returns an API key, and the arguments with which sqlIssueKey stores it.
func randomKey(cluster string, scopes []string) (key string, args []any) {
	var secret [32]byte
	_, _ = rand.Read(secret[:]) // it never fails
	key = "qk_test_" + base64.RawURLEncoding.EncodeToString(secret[:])
	hash := sha256.Sum256([]byte(key))
	return key, []any{cluster, strings.Join(scopes, "-"), hash[:], scopes}
}

func (s *system) newKey(t *testing.T, cluster string, scopes []string) string {
	t.Helper()
	key, args := randomKey(cluster, scopes)
	s.exec(t, sqlIssueKey, args...)
	return key
}

func (s *system) exec(t *testing.T, sql string, args ...any) {
	t.Helper()
	if _, err := s.db.Exec(t.Context(), sql, args...); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
}

// settle waits until the gateway knows every change made so far. Changes reach it in order, so it makes one more, a key
// of another cluster, and asks with it until it is known: that costs the plan under test nothing.
func (c *cluster) settle(t *testing.T) {
	t.Helper()
	c.probe.once.Do(func() {
		err := c.db.QueryRow(t.Context(), `SELECT id::text FROM queengate.clusters WHERE slug = $1`, c.proc.Credentials.Cluster).Scan(&c.probe.cluster)
		if err != nil {
			t.Fatal(err)
		}
		c.exec(t, sqlUnlimitedBut, c.probe.cluster, unlimited, "{}")
	})
	probe := c.newKey(t, c.probe.cluster, []string{"read"})
	testkit.Eventually(t, testkit.Patience, "the gateway to follow the control database", func() bool {
		r := c.call(t, "GET", "/api/v1/resources/queues", nil, key(probe))
		return r.status == http.StatusOK
	})
}

// reply is an answer, read whole.
type reply struct {
	status int
	header http.Header
	body   []byte
}

// errorBody is the JSON of a refusal.
type errorBody struct {
	Error        string  `json:"error"`
	Code         string  `json:"code"`
	RequestID    string  `json:"request_id"`
	Retryable    bool    `json:"retryable"`
	RetryAfterMs int64   `json:"retry_after_ms"`
	Outcome      string  `json:"outcome"`
	Limit        *limits `json:"limit"`
}

type limits struct {
	Name  string  `json:"name"`
	Limit float64 `json:"limit"`
	Used  float64 `json:"used"`
	Unit  string  `json:"unit"`
	Reset float64 `json:"reset_s"`
}

func (r reply) refusal(t *testing.T) errorBody {
	t.Helper()
	var e errorBody
	if err := json.Unmarshal(r.body, &e); err != nil {
		t.Fatalf("status %d with a body that is no refusal: %q", r.status, r.body)
	}
	return e
}

type callOption = apitest.Option

func key(k string) callOption {
	return func(r *http.Request) { r.Header.Set("Authorization", "Bearer "+k) }
}
func host(h string) callOption { return func(r *http.Request) { r.Host = h } }
func header(name, value string) callOption {
	return func(r *http.Request) { r.Header.Set(name, value) }
}

func (c *cluster) gateway(opts ...callOption) apitest.Client {
	return jsonClient(c.proc.Credentials.GatewayURL, c.client, c.full, opts...)
}

func jsonClient(url string, client *http.Client, apiKey string, opts ...callOption) apitest.Client {
	return apitest.Client{URL: url, HTTP: client, Options: append([]callOption{header("Content-Type", "application/json"), key(apiKey)}, opts...)}
}

// call sends one request through the gateway over plain HTTP with the cluster's full key unless an option says else.
// body may be nil, a string, []byte or anything that marshals to JSON.
func (c *cluster) call(t testing.TB, method, path string, body any, opts ...callOption) reply {
	t.Helper()
	r, err := c.try(t.Context(), method, path, body, opts...)
	if err != nil {
		t.Fatalf("%s %s: %v", method, path, err)
	}
	return r
}

func (c *cluster) try(ctx context.Context, method, path string, body any, opts ...callOption) (reply, error) {
	r, err := c.gateway(opts...).Try(ctx, method, path, body)
	return reply{r.Status, r.Header, r.Body}, err
}

type m = map[string]any

// items is a push body of n messages for one partition, with deterministic transaction ids under prefix.
func items(queue, partition, prefix string, n int) m {
	list := make([]m, n)
	for i := range list {
		list[i] = m{"queue": queue, "partition": partition, "transactionId": fmt.Sprintf("%s-%d", prefix, i), "payload": m{"n": i}}
	}
	return m{"items": list}
}

type (
	pushResult = apitest.Pushed
	message    = apitest.Message
	popAnswer  = apitest.Popped
	ackResult  = apitest.Acked
)

func (c *cluster) push(t testing.TB, body any, opts ...callOption) []pushResult {
	t.Helper()
	return c.gateway(opts...).Push(t, body)
}

// pop returns what a pop of the queue answers; 204 is an empty answer.
func (c *cluster) pop(t testing.TB, queue, query string, opts ...callOption) popAnswer {
	t.Helper()
	return c.gateway(opts...).Pop(t, queue+"?"+query)
}

// arrives waits until the first pop of a group has reached the broker: it registers the group with its queue before it
// looks for messages. How many polls a process has parked says nothing about one of them, where other tests have theirs.
func (c *cluster) arrives(t testing.TB, queue, group string) {
	t.Helper()
	testkit.Eventually(t, 30*time.Second, "the poll to reach the broker", func() bool {
		var n int
		err := c.db.QueryRow(t.Context(), `SELECT count(*) FROM queen.group_registrations r JOIN queengate.clusters c ON c.broker_tenant_uuid = r.tenant_id
			WHERE c.id = $1::uuid AND r.queue = $2 AND r.consumer_group = $3`, c.id, queue, group).Scan(&n)
		return err == nil && n > 0
	})
}

func (c *cluster) ack(t testing.TB, acks []m, group any) []ackResult {
	t.Helper()
	return c.gateway().AckItems(t, group, acks...)
}

var ackOf = apitest.AckItem

func decode[T any](t testing.TB, text []byte) T {
	t.Helper()
	return apitest.Decode[T](t, text)
}

// metric returns the sum of a metric family of the ops or broker listener over labels that contain all of match.
func metric(t testing.TB, url, name string, match ...string) float64 {
	t.Helper()
	resp, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	sum, found := 0.0, false
lines:
	for line := range strings.Lines(string(text)) {
		rest, ok := strings.CutPrefix(line, name)
		if !ok || (rest[0] != ' ' && rest[0] != '{') {
			continue
		}
		for _, s := range match {
			if !strings.Contains(rest, s) {
				continue lines
			}
		}
		var v float64
		if _, err := fmt.Sscan(rest[strings.LastIndexByte(strings.TrimSpace(rest), ' ')+1:], &v); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		sum += v
		found = true
	}
	if !found {
		t.Fatalf("%s has no metric %s %v", url, name, match)
	}
	return sum
}
