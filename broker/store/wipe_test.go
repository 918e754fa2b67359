package store

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// cellTables hold nothing of any tenant. A new table of schema queen either says whose its rows are, by a column that
// tenantTables knows, or is added here with the reason.
var cellTables = map[string]string{
	"config_changes":     "whose caches brokers must expire, also after a wipe",
	"config_version":     "a counter of the cell",
	"system_state":       "switches of the cell",
	"maintenance_leases": "tasks of the cell",
	"epochs":             "the incarnations of the cell's database",
	"heartbeat":          "a time of the cell",
	"idle_polls":         "hashes and times, which each broker replaces every minute",
	"brokers":            "processes",
	"broker_metrics":     "minutes of processes",
	"cell_totals":        "sums over all tenants",
	"log_writes":         "numbers of partitions for a quarter of an hour, which are nobody's without the partition",
	"closed_tenants":     "which tenants may not begin again",
	"fences":             "which tenants are moving or have left",
	"parked_rows":        "working rows of a move, which deleting the cluster aborts",
	"transfer_changes":   "likewise",
	"stranded_messages":  "gateways drop those of a deleted cluster",
	"expired_groups":     "likewise",
}

// tenantTables returns, for every table that belongs to tenants, the condition that chooses the rows of one: $1 is the
// tenant, $2 and $3 are the ids of its partitions and its queues, which may be gone already.
func (w *world) tenantTables() map[string]string {
	w.t.Helper()
	rows, err := w.pool.Query(w.ctx, `SELECT t.table_name::text, array_agg(c.column_name::text || ' ' || c.data_type)
FROM information_schema.tables t JOIN information_schema.columns c USING (table_schema, table_name)
WHERE t.table_schema = 'queen' AND t.table_type = 'BASE TABLE' GROUP BY 1`)
	if err != nil {
		w.t.Fatal(err)
	}
	defer rows.Close()
	of := map[string]string{}
	for rows.Next() {
		var table string
		var columns []string
		if err := rows.Scan(&table, &columns); err != nil {
			w.t.Fatal(err)
		}
		switch {
		case slices.Contains(columns, "tenant_id uuid"):
			of[table] = "tenant_id = $1 AND $2::bigint[] IS NOT NULL AND $3::bigint[] IS NOT NULL"
		case table == "transfer_ranges", table == "transfer_partitions": // working rows of a move, which deleting the cluster aborts
		case slices.Contains(columns, "partition_id bigint"):
			of[table] = "partition_id = ANY ($2::bigint[]) AND $1::uuid IS NOT NULL AND $3::bigint[] IS NOT NULL"
		case slices.Contains(columns, "queue_id bigint"):
			of[table] = "queue_id = ANY ($3::bigint[]) AND $1::uuid IS NOT NULL AND $2::bigint[] IS NOT NULL"
		case cellTables[table] == "":
			w.t.Errorf("whose are the rows of %s? A wipe of a tenant must remove its own: %s", table, strings.Join(columns, ", "))
		}
	}
	if err := rows.Err(); err != nil {
		w.t.Fatal(err)
	}
	return of
}

// tenancy is a tenant that has something in every table.
type tenancy struct {
	id                 uuid.UUID
	partitions, queues []int64
}

// fill makes a tenant with a bit of everything that the product ever writes for one.
func (w *world) fill(name string) tenancy {
	w.t.Helper()
	of := tenancy{id: uuid.New()}
	sub := *w
	sub.tenant = of.id
	must := func(err error) {
		w.t.Helper()
		if err != nil {
			w.t.Fatalf("%s: %v", name, err)
		}
	}
	ps, err := w.store.Provision(w.ctx, of.id, []Pair{{"sales.orders", "a"}, {"sales.orders", "b"}, {"other", "a"}}, Caps{})
	must(err)
	for _, p := range ps {
		of.partitions = append(of.partitions, p.ID)
		if !slices.Contains(of.queues, p.QueueID) {
			of.queues = append(of.queues, p.QueueID)
		}
		for i := range 3 {
			_, err := w.store.PushBundle(w.ctx, []Segment{sub.segmentOf(lane{p.ID, p.UID}, fmt.Sprint("m", i))})
			must(err)
		}
	}
	must(sub.enroll(of.id, "g", "sales.orders", Seed{Mode: wire.SeedAll}))
	_, err = w.store.RegisterScope(w.ctx, Scope{Tenant: of.id, Namespace: "sales"}, "h", Seed{Mode: wire.SeedAll})
	must(err)
	c := Claim{Candidates: []int64{ps[0].ID}, Group: "g", Worker: uuid.New(), Lease: time.Minute, Budget: 2}
	_, err = w.store.ClaimBundle(w.ctx, []Claim{c})
	must(err)
	vs := w.ack(AckGroup{Tenant: of.id, Partition: ps[0].UID, Group: "g", Lease: c.Worker.String(), Items: []AckItem{{Status: wire.AckDLQ, Offset: 0}}})
	if !vs[0].Items[0].DLQ {
		w.t.Fatalf("%+v", vs[0])
	}
	w.exec("SELECT queen.record_replays($1, array_agg(id), $2, '{2}') FROM queen.log_dlq WHERE tenant_id = $1", of.id, ps[0].ID)
	w.exec("SELECT queen.target_replays($1, array_agg(id), $2, 2) FROM queen.log_dlq WHERE tenant_id = $1", of.id, ps[0].ID)
	w.exec("SELECT queen.hold_ids($1, $2, '{1}', ARRAY[$3::bytea])", of.id, ps[0].ID, hashOf("m1"))
	_, err = w.store.Seek(w.ctx, of.id, "g", "sales.orders", "", wire.Seek{ToEnd: true}, nil)
	must(err)
	_, err = w.store.Seek(w.ctx, of.id, "never-popped", "sales.orders", "a", wire.Seek{ToEnd: true}, nil)
	must(err)
	w.exec(`SELECT queen.set_group_paused($1, $2, $3, true)`, of.id, wire.QueueModeGroup, "other")
	must(joinKafkaGroup(w.ctx, w.store, of.id, "kafka", "m", nil))
	w.exec(`INSERT INTO queen.kafka_subscriptions VALUES ($1, 'other', 'stopped', 1, now() + interval '1 day')`, of.id)
	w.exec(`INSERT INTO queen.kafka_producers VALUES ($1, 7, $2, now(), 1, 0)`, ps[0].ID, of.id)
	w.exec(`INSERT INTO queen.dedup_runs VALUES ($1, 0, 0, 1, 0, now(), 'obsolete', '')`, ps[0].ID)
	w.exec(`INSERT INTO queen.dedup_pages VALUES ($1, 0, 0, 0, '{0}')`, ps[0].ID)
	must(cycleOn(w.ctx, w.store, &Cycle{Source: ps[0]}))
	_, err = w.store.StartRedrive(w.ctx, &Redrive{Tenant: of.id, Filter: LetterFilter{Queue: "sales.orders"}, Rate: 1})
	must(err)
	_, owned, err := w.store.ClaimEphemeral(w.ctx, of.id, EphemeralOwner{Epoch: "e"}, time.Minute)
	must(err)
	must(w.store.DeclareEphemeral(w.ctx, owned, wire.EphemeralConfig{Queue: "q"}))
	must(w.store.AddTrace(w.ctx, of.id, &Trace{ID: uuid.New(), Partition: ps[0].UID, TransactionID: "m0", Data: []byte("1"), Names: []string{"n", "o"}}))
	must(w.store.WriteMinute(w.ctx, Broker{ID: uuid.New(), Hostname: "h", Started: time.Now()}, &Minute{
		Bucket: time.Now().Truncate(time.Minute), Queues: []QueueMinute{{Tenant: of.id, Queue: "other"}},
	}))
	must(w.store.SampleBacklog(w.ctx, of.id))
	must(w.applyTimers(scheduleCall(ps[0], time.Hour, "k"))[0].Err)
	must(sub.runKV(putKey("k")).Err)
	_, err = w.store.Configure(w.ctx, of.id, configure(w.t, `{"queue":"jobs","unordered":true}`), Caps{})
	must(err)
	jobs, err := w.store.Provision(w.ctx, of.id, []Pair{{"jobs", wire.DefaultPartition}}, Caps{})
	must(err)
	of.partitions, of.queues = append(of.partitions, jobs[0].ID), append(of.queues, jobs[0].QueueID)
	_, err = w.store.PushBundle(w.ctx, []Segment{sub.segmentOf(lane{jobs[0].ID, jobs[0].UID}, "job", "waiting", "cancelled")})
	must(err)
	w.pop(Claim{Candidates: []int64{jobs[0].ID}, Group: wire.QueueModeGroup, Worker: uuid.New(), Lease: time.Hour, Budget: 1, Unordered: true})
	w.exec("SELECT queen.admit_suspect($1, $2, $3, 2, now(), $4)", jobs[0].QueueID, jobs[0].ID, wire.QueueModeGroup, uuid.New())
	w.exec("SELECT queen.cancel_job($1, 'jobs', $2, $3, 2)", of.id, wire.QueueModeGroup, wire.DefaultPartition)
	// Retention has trimmed a partition and not swept it, and a deleted one is not swept either.
	w.exec("UPDATE queen.queues SET retention_enabled = true, retention_seconds = 1 WHERE id = $1", ps[0].QueueID)
	w.exec("UPDATE queen.log_segments SET created_at = created_at - interval '1 h' WHERE partition_id = $1", ps[1].ID)
	tr, err := w.store.Trim(w.ctx, w.task(TaskRetention), []int64{ps[1].ID}, 2, false)
	must(err)
	if tr.Segments != 2 {
		w.t.Fatalf("%+v", tr)
	}
	_, err = deletePartitions(w.ctx, w.store, of.id, []int64{ps[2].ID})
	must(err)
	return of
}

// task is a claim on a task of upkeep that nobody else has for an hour.
func (w *world) task(name string) TaskLease {
	w.t.Helper()
	l := TaskLease{Task: name, Holder: "test"}
	w.scan(`UPDATE queen.maintenance_leases SET holder = $2, fence = fence + 1, lease_until = clock_timestamp() + interval '1 hour'
WHERE task = $1 RETURNING fence`, []any{name, l.Holder}, &l.Fence)
	return l
}

// rowsOf says what is in the tables of a tenant, "" for nothing, and a digest of it.
func (w *world) rowsOf(tables map[string]string, of tenancy) map[string]string {
	w.t.Helper()
	rows := map[string]string{}
	for table, where := range tables {
		var n int
		var digest string
		w.scan("SELECT count(*), md5(coalesce(string_agg(r::text, ' ' ORDER BY r::text), '')) FROM queen."+table+" r WHERE "+where,
			[]any{of.id, of.partitions, of.queues}, &n, &digest)
		if n > 0 {
			rows[table] = fmt.Sprintf("%d rows %s", n, digest)
		}
	}
	return rows
}

func (w *world) wipe(tenant uuid.UUID) (steps []Wiped) {
	w.t.Helper()
	for range 1000 {
		step, err := w.store.WipeTenant(w.ctx, tenant)
		if err != nil {
			w.t.Fatal(err)
		}
		steps = append(steps, step)
		if step.Done {
			return steps
		}
	}
	w.t.Fatalf("no end of it: %+v", steps[len(steps)-10:])
	return nil
}

// Everything of one tenant goes, from every table there is or will be, and nothing of another.
func TestAWipeLeavesNothingOfTheTenantAndAllOfTheOthers(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t)
	tables := w.tenantTables()
	gone, stays := w.fill("gone"), w.fill("stays")
	before := w.rowsOf(tables, stays)
	for _, of := range []tenancy{gone, stays} {
		for table := range tables {
			if w.rowsOf(tables, of)[table] == "" {
				t.Errorf("the test puts nothing into %s, so it cannot see whether a wipe removes it", table)
			}
		}
	}
	steps := w.wipe(gone.id)
	if left := w.rowsOf(tables, gone); len(left) > 0 {
		t.Errorf("a wipe leaves %v", left)
	}
	if d := cmp.Diff(before, w.rowsOf(tables, stays)); d != "" {
		t.Errorf("a wipe of another tenant changes (-before +after):\n%s", d)
	}
	var order []string
	for _, s := range steps {
		if s.Rows > 0 && !slices.Contains(order, s.What) {
			order = append(order, s.What)
		}
	}
	want := []string{
		"kv", "ephemeral queues", "redrives", "timers", "dead letters", "job ids", "streams", "kafka groups", "partitions", "queues", "log",
		"registrations", "traces", "history", "tenant",
	}
	if !slices.Equal(order, want) {
		t.Errorf("the order of the steps: %v", order)
	}
	// A wipe of nobody is done at once and makes no tenant.
	if again := w.wipe(gone.id); len(again) != 1 || again[0].Rows != 0 || len(w.rowsOf(tables, gone)) != 0 {
		t.Errorf("once more: %+v", again)
	}
}

// Trace events go by their age, with their names; the others stay.
func TestOldTracesArePurged(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t)
	l := w.lane("p")
	note := func(name string, age time.Duration) {
		id := uuid.New()
		if err := w.store.AddTrace(w.ctx, w.tenant, &Trace{ID: id, Partition: l.uid, TransactionID: name, Hash: Hash{1}, Data: []byte("1"), Names: []string{name, "all"}}); err != nil {
			t.Fatal(err)
		}
		w.exec("UPDATE queen.message_traces SET created_at = created_at - $2::interval WHERE id = $1", id, age)
		w.exec("UPDATE queen.message_trace_names SET created_at = created_at - $2::interval WHERE trace_id = $1", id, age)
	}
	note("old", 49*time.Hour)
	note("older", 100*time.Hour)
	note("young", 47*time.Hour)
	if n, err := w.store.PurgeTraces(w.ctx, 48*time.Hour); err != nil || n != 2 {
		t.Errorf("%d purged: %v", n, err)
	}
	if n, err := w.store.PurgeTraces(w.ctx, 48*time.Hour); err != nil || n != 0 {
		t.Errorf("then %d: %v", n, err)
	}
	var names []string
	w.scan("SELECT array_agg(name ORDER BY name) FROM queen.message_trace_names", nil, &names)
	all, total, err := w.store.TracesByName(w.ctx, w.tenant, "all", wire.Page{Limit: 10})
	if err != nil || !slices.Equal(names, []string{"all", "young"}) || total != 1 || len(all) != 1 || all[0].TransactionID != "young" {
		t.Errorf("left: names %v, %d events, %+v, %v", names, total, all, err)
	}
}
