//go:build long

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// quarter runs the programs of the README and the jobs guide on a cluster whose time passes in steps.
type quarter struct {
	*cluster
	t       *testing.T
	now     time.Time       // of the schedules
	pending map[string]bool // transaction ids that no worker has handled yet
}

// A step covers five days, because gateways look for due schedules only once a second. The daily schedule pushes the last
// tick of each step.
const (
	quarterSteps = 18
	quarterStep  = 5 * 24 * time.Hour
)

func TestTheDocumentedProgramsRunForAQuarterOnTheFreePlan(t *testing.T) {
	t.Parallel()
	q := startQuarter(t)
	const newcomers, outage = 5000/quarterSteps + 1, 8
	var rows []int
	for step := range quarterSteps {
		var orders, jobs []m
		for customer := range (step + 1) * newcomers {
			if customer >= step*newcomers || customer < 20 || customer%newcomers == step && step%2 == 0 { // new, regular, or back after a while
				orders = append(orders, m{"queue": "web-orders", "partition": fmt.Sprint("customer-", customer), "payload": m{"total": 42}})
			}
		}
		for range 20 {
			jobs = append(jobs, m{"queue": "thumbnails", "payload": strings.Repeat("x", 1024)})
		}
		q.produce(append(orders, jobs...))
		recount := time.After(time.Second) // a gateway lists a cluster's partitions at most once a second
		q.tick()
		if step != outage {
			q.work()
		}
		q.age()
		rows = append(rows, q.rows())
		<-recount
	}
	// Partitions stay for 30 days, so the rows grow for the first month. The outage's are gone by the last step.
	t.Logf("rows after each step: %v", rows)
	if settled, last := rows[outage-1], rows[quarterSteps-1]; last > settled*11/10 {
		t.Errorf("the cell has %d rows after 90 days and had %d after 40; want them to level off", last, settled)
	}
	q.wantRetained(t, 0)
}

// startQuarter scales the plan's storage down and its rates up. The queues get their options from the manual's own text.
func startQuarter(t *testing.T) *quarter {
	s := start(t, stack.Options{Env: []string{"QUEENGATE_BROKER_RETENTION_INTERVAL=200ms"}})
	q := &quarter{s.newCluster(t, ""), t, time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC), map[string]bool{"order-1": true}}
	s.asOperator(t).want(200, "PUT /clusters/"+q.slug+"/plan", m{"plan": "free"})
	s.exec(t, "SELECT queengate.set_limit_override($1::uuid, $2)", q.id,
		`{"max_retained_bytes":100000,"max_req_per_sec":1e6,"req_burst":1e6,"max_msgs_per_sec":1e6,"msgs_burst":1e6}`)
	q.settle(t)
	s.asOperator(t).get("/clusters/" + q.slug + "/effective").has(`{"limits":{"max_partitions_per_queue":1000}}`)

	producer := exec.CommandContext(t.Context(), "../../scripts/python.sh", "-Bc", q.excerpt("README.md", "(?s)# producer.py\n(.*?)```"))
	producer.Env = append(os.Environ(), "PYTHONPATH=../../sdk/python", "no_proxy=*", "URL="+q.gateway().URL, "KEY="+q.full)
	if out, err := producer.CombinedOutput(); err != nil {
		t.Fatalf("the README's producer: %v\n%s", err, out)
	}
	q.asTenant(t).want(200, configureRoute, q.excerpt("docs/guides/jobs.md", `api /configure -d '([^']*)'`))
	setScheduleClock(t, s.db, q.now)
	q.asTenant(t).want(200, "PUT "+schedulesPath+"/daily", m{"queue": "thumbnails", "cron": "0 0 * * *", "payload": "report.jpg"})
	return q
}

func (q *quarter) excerpt(page, pattern string) string {
	text, err := os.ReadFile("../../" + page)
	noError(q.t, err)
	found := regexp.MustCompile(pattern).FindSubmatch(text)
	if found == nil {
		q.t.Fatalf("%s has nothing like %q", page, pattern)
	}
	return string(found[1])
}

// produce fails the test on any refusal.
func (q *quarter) produce(messages []m) {
	for batch := range slices.Chunk(messages, 50) {
		for _, pushed := range q.push(q.t, m{"items": batch}) {
			q.pending[pushed.TransactionID] = true
		}
	}
}

func (q *quarter) tick() {
	q.now = q.now.Add(quarterStep)
	setScheduleClock(q.t, q.db, q.now)
	q.pending["schedule:daily:"+q.now.Format(time.RFC3339)] = true
	testkit.Eventually(q.t, time.Minute, "the schedule's tick", func() bool { return hasSchedules(q.t, q.db, "next_tick > $1", q.now) })
}

// work handles every pending message, each once.
func (q *quarter) work() {
	drain := func(queue, query string, group any) {
		for {
			var acks []m
			for _, msg := range q.pop(q.t, queue, query).Messages {
				if !q.pending[msg.TransactionID] {
					q.t.Fatalf("got %+v, which is not pending", msg)
				}
				delete(q.pending, msg.TransactionID)
				acks = append(acks, ackOf(msg, "completed"))
			}
			if len(acks) == 0 {
				return
			}
			q.ack(q.t, acks, group)
		}
	}
	testkit.Eventually(q.t, time.Minute, "every message to be handled", func() bool {
		drain("web-orders", "consumerGroup=billing&subscriptionMode=all&batch=50&partitions=50", "billing")
		drain("thumbnails", "", nil)
		return len(q.pending) == 0
	})
}

// age backdates the rows by one step, and waits until the broker's periodic tasks have caught up.
func (q *quarter) age() {
	updates := q.column(`SELECT format('UPDATE queen.%I SET %s', table_name, string_agg(format('%1$I = %1$I - %2$L::interval', column_name, $1::interval), ', '))
		FROM information_schema.columns JOIN pg_tables ON (schemaname, tablename) = (table_schema, table_name)
		WHERE table_schema = 'queen' AND udt_name = 'timestamptz' AND table_name ~ '^log_|_registrations$|^retention_history$' GROUP BY table_name`, quarterStep)
	noError(q.t, testkit.Retry(func() error { // it may lose a deadlock with one of those tasks
		_, err := q.db.Exec(q.t.Context(), strings.Join(updates, ";"))
		return err
	}))
	aged := time.Now()
	testkit.Eventually(q.t, time.Minute, "retention and the purges", func() bool {
		return len(q.column(`UPDATE queen.maintenance_leases SET next_due_at = now() WHERE task = ANY ('{retention,sidecar,partitions,writes,history}')
			AND (last_run_at - last_run_ms * interval '1 ms' > $1) IS NOT TRUE RETURNING task`, aged)) == 0 &&
			len(q.column(`SELECT 'partitions' WHERE queen.task_due('partitions', '30 days') UNION ALL SELECT 'sidecar' FROM queen.sidecar_due(1)
				UNION ALL SELECT 'retention' FROM queen.retention_soft(NULL, NULL, NULL, 5000) WHERE ids <> '{}' AND $1`, len(q.pending) == 0)) == 0
	})
}

// rows counts the rows of all the cell's tables.
func (q *quarter) rows() (n int) {
	counts := q.column(`SELECT format('(SELECT count(*) FROM queen.%I)', tablename) FROM pg_tables WHERE schemaname = 'queen'`)
	noError(q.t, q.db.QueryRow(q.t.Context(), "SELECT "+strings.Join(counts, " + ")).Scan(&n))
	return n
}

func (q *quarter) column(sql string, args ...any) []string {
	rows, _ := q.db.Query(q.t.Context(), sql, args...) // CollectRows reports the error
	values, err := pgx.CollectRows(rows, pgx.RowTo[string])
	noError(q.t, err)
	return values
}
