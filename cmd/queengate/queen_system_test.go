//go:build system

package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

const (
	queenTenant = "00000000-0000-0000-0000-000000000001"

	// queenData has the columns of Queen 1.5 that the page reads. Queues and partitions have their names as ids.
	queenData = `CREATE SCHEMA queen;
		CREATE DOMAIN tenant AS uuid DEFAULT '` + queenTenant + `';
		CREATE TABLE queen.queues (id text, name text, namespace text, task text, lease_time int, dlq_after_max_retries bool, tenant_id tenant);
		CREATE TABLE queen.log_partitions (id text, queue_id text, last_offset bigint);
		CREATE TABLE queen.log_consumers (partition_id text, consumer_group text, committed bigint);
		CREATE TABLE queen.consumer_groups_metadata (consumer_group text, queue_id text, namespace text, task text, tenant_id tenant);
		CREATE TABLE queen.log_timers (queue text, tenant_id tenant);
		CREATE TABLE queen.kv (namespace text, tenant_id tenant);

		INSERT INTO queen.queues VALUES ('mail', 'mail', 'mail', NULL, 45, false), ('un read', 'un read', NULL, NULL, 60, true);
		INSERT INTO queen.queues VALUES ('foreign', 'foreign', 'mail', NULL, 60, true, gen_random_uuid());
		INSERT INTO queen.log_partitions VALUES ('p1', 'mail', 1), ('p2', 'mail', 2), ('p3', 'un read', 0);
		INSERT INTO queen.log_consumers VALUES ('p1', 'fast', 1), ('p1', 'slow&safe', 1), ('p2', 'fast', 2);
		INSERT INTO queen.consumer_groups_metadata VALUES ('only empty pops', 'mail', '', ''), ('by namespace', NULL, 'mail', '');
		INSERT INTO queen.log_timers VALUES ('reminders');
		INSERT INTO queen.kv VALUES ('sessions');`

	// queenDepth ignores a group in the partitions from which it has never popped, unless the request names it.
	queenDepth = `SELECT coalesce(sum(p.last_offset - coalesce(
		(SELECT min(committed) FROM queen.log_consumers WHERE partition_id = p.id AND $2 IN ('', consumer_group)), -1)), 0)
		FROM queen.log_partitions p WHERE queue_id = $1`
)

// serveQueen starts a stand-in for Queen's depth route, and returns its URL.
func serveQueen(t *testing.T, db *pgx.Conn) string {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /api/v1/resources/queues/{queue}/depth", func(w http.ResponseWriter, r *http.Request) {
		queue, group, pending := r.PathValue("queue"), r.FormValue("group"), 0
		if err := db.QueryRow(r.Context(), queenDepth, queue, group).Scan(&pending); err != nil {
			t.Error(err)
		}
		if err := json.NewEncoder(w).Encode(map[string]any{"queue": queue, "group": group, "pending": pending}); err != nil {
			t.Error(err)
		}
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL
}

// switchingSteps holds the blocks of the page on switching from Queen.
type switchingSteps struct {
	settings, copyPlans, queenSQL, copyOptions, showBacklog, listOtherData, listGroups string
}

func readSwitchingSteps(t *testing.T) switchingSteps {
	page, err := os.ReadFile("../../docs/operations/switching-from-queen.md")
	if err != nil {
		t.Fatal(err)
	}
	b := regexp.MustCompile("(?s)```(?:ini|sh)\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	if len(b) != 7 {
		t.Fatalf("the page has %d blocks, and this test knows 7", len(b))
	}
	return switchingSteps{b[0][1], b[1][1], b[2][1], b[3][1], b[4][1], b[5][1], b[6][1]}
}

// TestSwitchingFromQueen follows the manual's procedure, and plays the applications between its steps.
func TestSwitchingFromQueen(t *testing.T) {
	t.Parallel()
	steps := readSwitchingSteps(t)
	queenDatabase, queen := databaseWith(t, queenData)
	queenURL := serveQueen(t, queen)

	db, port := pgtest.New(t).Config().ConnConfig, strconv.Itoa(testkit.FreePort(t))
	settings := strings.NewReplacer("=queengate", "="+db.Database, "6633", port, "/var/lib/queengate", t.TempDir()).Replace(steps.settings)
	part(t, append(strings.Fields(settings),
		"PG_HOST="+db.Host, fmt.Sprint("PG_PORT=", db.Port), "PG_USER="+db.User, "PG_PASSWORD="+db.Password), "broker")

	try := func(script string) (string, error) {
		const applications = `
			produce() { curl -fsS "$URL/api/v1/push" -d '{"items": [{"queue": "mail", "payload": "hello"}]}'; }
			consume() { curl -fsS "$URL/api/v1/pop/queue/mail?consumerGroup=senders&autoAck=true&wait=$1"; }
		`
		bash := exec.CommandContext(t.Context(), "bash", "-c", applications+steps.queenSQL+script)
		bash.Env = append(os.Environ(), "QUEEN_URL="+queenURL, "QUEEN_KEY=", "QUEEN_DATABASE="+queenDatabase, "QUEEN_TENANT="+queenTenant,
			"URL=http://127.0.0.1:"+port, "KEY=")
		out, err := bash.CombinedOutput()
		return string(out), err
	}
	run := func(script string, wants ...string) string {
		t.Helper()
		out, err := try("set -euo pipefail\n" + script)
		for _, want := range wants {
			if err != nil || !strings.Contains(out, want) {
				t.Fatalf("%s\nwant %s, got error %v and:\n%s", script, want, err, out)
			}
		}
		return out
	}

	for _, script := range []string{steps.copyOptions, steps.showBacklog} {
		if out, err := try("QUEEN_TENANT=00000000-0000-0000-0000-000000000002\n" + script); err == nil || !strings.Contains(out, "has no queue") {
			t.Errorf("%s\nwith a wrong tenant, got error %v and:\n%s", script, err, out)
		}
	}
	copied := run(steps.copyOptions, `"namespace":"mail"`, `"leaseTime":45`, `"dlqAfterMaxRetries":false`)
	if strings.Count(copied, `"configured":true`) != 2 {
		t.Errorf("want the two queues of the tenant, got:\n%s", copied)
	}

	run(`curl -fsS "$QUEEN_URL/api/v1/resources/queues/mail/depth"`, `"pending":0`)
	backlog := slices.Sorted(strings.Lines(run(steps.showBacklog, "pending")))
	want := "mail, by namespace: 5 pending\nmail, fast: 0 pending\nmail, only empty pops: 5 pending\nmail, slow&safe: 3 pending\n" +
		"un read, __QUEUE_MODE__: 1 pending\n"
	if got := strings.Join(backlog, ""); got != want {
		t.Errorf("got the backlog:\n%swant:\n%s", got, want)
	}
	run(steps.listOtherData, "reminders", "sessions")
	run("consume false;"+steps.listGroups, "senders reads mail")
	run("produce; consume true", `"data":"hello"`)
}

func TestCopyingQueensPlans(t *testing.T) {
	t.Parallel()
	proxyDatabase, _ := databaseWith(t, `CREATE SCHEMA queen_proxy;
		CREATE TABLE queen_proxy.plans (code text, cell_class text, max_req_per_sec int, req_burst int, max_msgs_per_sec int, msgs_burst int,
			max_queues int, max_partitions_per_queue int, max_parked_pops int, max_payload_bytes int, max_batch_items int,
			max_retained_bytes bigint, max_retention_seconds int, features jsonb, monthly_msgs_quota bigint, id uuid, created_at timestamptz);
		INSERT INTO queen_proxy.plans VALUES
			('free', 'shared', 5, 25, 20, 100, 20, 8, 50, 262144, 1000, 1073741824, 604800, '{}'),
			('dev', 'shared', 10, 50, 40, 200, 50, 16, 150, 524288, 2000, 3221225472, 1209600, '{}'),
			('pro', 'shared', 50, 200, 200, 800, 200, 32, 1000, 1048576, 5000, 21474836480, 2592000, '{"streams": true, "traces": true}'),
			('dedicated-s', 'dedicated', 200, 800, 600, 2000, 1000, 64, 5000, 4194304, 10000, 214748364800, 7776000, '{"streams": true}');
		INSERT INTO queen_proxy.plans (code, cell_class, features) VALUES ('unlimited', 'shared', '{}')`)
	s := stack.Start(t, stack.Options{})
	const admin = `admin() { curl -sS -X "$1" -H "Authorization: Bearer $OPERATOR_KEY" "$URL/api/admin/v1$2" --json "${3-}"; }`
	const show = `| jq -c '[.code, .limits.max_batch_items, .limits.max_queues, .features.streams]'`
	out := paste(t, admin+"\n"+strings.TrimSpace(readSwitchingSteps(t).copyPlans)+show,
		"QUEEN_PROXY_DATABASE="+proxyDatabase, "URL="+s.Up.Credentials.GatewayURL, "OPERATOR_KEY="+s.Up.Credentials.OperatorKey)
	for _, want := range []string{
		`["queen-free",100,20,`, `["queen-dev",200,50,`, `["queen-pro",800,200,true]`, `["queen-dedicated-s",2000,1000,true]`,
		`["queen-unlimited",null,null,`,
	} {
		if !strings.Contains(out, want) {
			t.Errorf("want %s, got:\n%s", want, out)
		}
	}
}
