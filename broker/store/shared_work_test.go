package store

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit"
)

// setEveryColumn gives the value to each of the tenant's columns of that type, except ids, as far as the constraints allow.
func (w *world) setEveryColumn(tenant uuid.UUID, columnType string, value any) {
	w.t.Helper()
	rows, _ := w.pool.Query(w.ctx, `SELECT format('UPDATE queen.%I t SET %I = %L WHERE %s', l.name, c.name, $2::text, l.scope)
		FROM queen.transfer_tables() l, queen.transfer_columns(l.name) c
		WHERE l.method IN ('live', 'keyed', 'history') AND c.type = $1 AND NOT c.renumbered`, columnType, fmt.Sprint(value))
	updates, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil || len(updates) == 0 {
		w.t.Fatal(len(updates), err)
	}
	for _, sql := range updates {
		if _, err := w.pool.Exec(w.ctx, sql, tenant); err != nil && !pg.BadData(err) {
			w.t.Fatalf("%s: %v", sql, err)
		}
	}
}

// Earlier releases imported any value. Trim and FireTimers can fail, and their callers isolate the partition.
func TestAbsurdValuesOfOneTenantFailNoSharedStatement(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for _, c := range []struct {
		count int64
		at    string
	}{{math.MaxInt64, "-infinity"}, {math.MinInt64, "infinity"}, {math.MaxInt64, "2020-01-01"}, {math.MinInt64, "4713-01-01 BC"}} {
		w := newWorld(t)
		bad, good := w.fill("bad"), w.fill("good")
		w.exec("INSERT INTO queen.retention_history SELECT * FROM queen.retention_history")
		w.exec("INSERT INTO queen.kv_usage SELECT tenant_id, 99, keys, bytes FROM queen.kv_usage")
		w.exec("UPDATE queen.group_registrations SET seeded_to = '', mode = 'new', last_partition = NULL")
		w.exec("UPDATE queen.queues SET completed_retention_seconds = 1 WHERE tenant_id = $1", bad.id)
		w.setEveryColumn(bad.id, "bigint", c.count)
		w.setEveryColumn(bad.id, "timestamp with time zone", c.at)
		w.exec("UPDATE queen.redrives SET billing_key = id, lease_until = NULL")
		w.exec("INSERT INTO queen.retained_ledger VALUES ($1, $2)", bad.id, c.count/2)

		s, ctx, both := w.store, w.ctx, []uuid.UUID{bad.id, good.id}
		span := Span{From: time.Unix(0, 0), To: time.Now().Add(time.Hour), Width: 1000 * 24 * time.Hour}
		_, _, soft := s.RetentionSoft(ctx, SoftPosition{}, 1)
		w.dueTimers(10, 1<<20)
		for name, err := range map[string]error{
			"RetentionSoft":        soft,
			"RetentionFirm":        only(s.RetentionFirm(ctx, 10)),
			"SidecarDue":           only(s.SidecarDue(ctx, 10)),
			"Usage":                only(s.Usage(ctx, both)),
			"Usage of all":         only(s.Usage(ctx, nil)),
			"KVBytes":              only(s.KVBytes(ctx, both)),
			"Levels":               only(s.Levels(ctx, both)),
			"Inventory":            only(s.Inventory(ctx, uuid.Nil, 10)),
			"CellCounts":           only(s.CellCounts(ctx)),
			"CellHistory":          only(s.CellHistory(ctx, span)),
			"Workload":             only(s.Workload(ctx, uuid.Nil, span, 10)),
			"BacklogsDue":          only(s.BacklogsDue(ctx)),
			"RecentBacklogsDue":    only(s.RecentBacklogsDue(ctx)),
			"UnbilledRedrives":     only(s.UnbilledRedrives(ctx, both)),
			"ClaimRedrive":         only(s.ClaimRedrive(ctx, "a")),
			"the next redrive":     only(s.ClaimRedrive(ctx, "a")),
			"PendingOf":            only(s.PendingOf(ctx, bad.partitions[:2], []string{"g", "g"}, []time.Duration{time.Second, time.Second})),
			"FoldUsage":            only(s.FoldUsage(ctx)),
			"FoldRetentionHistory": only(s.FoldRetentionHistory(ctx, w.task(TaskHistory), time.Hour, 24*time.Hour, 100)),
			"PurgeHistory":         only(s.PurgeHistory(ctx, time.Hour)),
			"PurgeDelays":          only(s.PurgeDelays(ctx, time.Hour, time.Hour)),
			"ExpireRegistrations":  only(s.ExpireRegistrations(ctx)),
			"PurgeTraces":          only(s.PurgeTraces(ctx, time.Hour)),
			"PurgeKafkaGroups":     only(s.PurgeKafkaGroups(ctx)),
			"TenantsWithExpiredKV": only(s.TenantsWithExpiredKV(ctx)),
		} {
			if err != nil {
				t.Errorf("%+v: %s: %v", c, name, err)
			}
		}
		for n := int64(1); n > 0; {
			var err error
			if n, err = s.SeedRegistered(ctx, w.task(TaskCursors), 100); err != nil {
				t.Errorf("%+v: SeedRegistered: %v", c, err)
			}
		}
	}
}

func TestACycleReplacesStateThatAnotherTenantHasImported(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	owner := w.fill("owner").id
	var query, partition uuid.UUID
	var key []byte
	w.scan("UPDATE queen.stream_state SET tenant_id = $1 RETURNING query_id, partition_uid, key", []any{uuid.New()}, &query, &partition, &key)
	w.exec("SELECT queen.write_stream_state($1, $2, $3, ARRAY[$4::bytea], '{1}', '{2}', '{NULL}')", owner, query, partition, key)
	var got uuid.UUID
	if w.scan("SELECT tenant_id FROM queen.stream_state WHERE key = $1", []any{key}, &got); got != owner {
		t.Error("the state is stored for the other tenant")
	}
}
