package store

import (
	"slices"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

// bound says why a table cannot grow without end.
type bound struct {
	limit string // the plan limit that counts its rows or bytes, as Levels names it
	other string // or its expiry or fixed size
}

// tableBounds has every table of a cell. Texts that a limit does not count have a fixed maximum length in package wire.
var tableBounds = map[string]bound{
	"log_segments":        {limit: "storage"},
	"log_dlq":             {limit: "storage"},
	"stream_state":        {limit: "storage"},
	"message_traces":      {limit: "storage", other: "expires, see PurgeTraces"},
	"message_trace_names": {limit: "storage", other: "deleted with its event"},
	"timers":              {limit: "storage", other: "also the limit on timers"},
	"kv":                  {limit: wire.LimitKVBytes},
	"queues":              {limit: "queues"},
	"log_partitions":      {limit: "partitions"},
	"log_consumers":       {limit: wire.LimitGroups, other: "a row per group and partition"},
	"group_registrations": {limit: wire.LimitGroups, other: "a row per group and queue, and 10,000 for queues that do not exist, which expire"},
	"scope_registrations": {limit: wire.LimitGroups, other: "at most 10,000 per tenant"},
	"unregistered_groups": {limit: wire.LimitGroups, other: "a row per group and queue"},
	"paused_groups":       {limit: wire.LimitGroups, other: "a row per group and queue"},
	"kafka_groups":        {limit: wire.LimitGroups, other: "at most 10,000 per tenant; purged once abandoned"},
	"kafka_members":       {limit: wire.LimitGroups, other: "1,000 per group and 64 MiB per tenant"},
	"stream_queries":      {limit: wire.LimitStreamQueries},
	"ephemeral_queues":    {limit: wire.LimitEphemeralQueues},
	"log_txns":            {limit: "retention", other: "16 bytes per message of the deduplication window"},
	"dedup_pages":         {limit: "retention", other: "8 bytes per hash in log_txns, and as much again during a merge; see purge_dedup_index"},
	"dedup_runs":          {limit: "retention", other: "a few rows per partition with thousands of hashes"},

	"replays":             {other: "the newest 100,000 of a tenant, each with an error of 256 characters"},
	"replay_targets":      {other: "at most a row per retained copy of a dead letter; deleted with its messages"},
	"held_ids":            {other: "a row per retained job with dedupUntil, until every group has finished it; see hold_ids"},
	"log_spans":           {other: "at most 10,000 per cursor, each for unfinished messages, with an error of 256 characters"},
	"cancelled_jobs":      {other: "at most 10,000 per cursor; deleted with their messages, or by expire_cancels"},
	"kafka_producers":     {other: "the newest 100,000 of a tenant, for a day; see purge_kafka_producers"},
	"kafka_subscriptions": {other: "at most 10,000 per tenant"},
	"redrives":            {other: "4 running per tenant; 1,000 ended ones, with their filters cut short"},
	"queue_metrics":       {other: "expires, see PurgeHistory"},
	"broker_metrics":      {other: "expires, see PurgeHistory"},
	"backlog_history":     {other: "expires, see PurgeHistory"},
	"brokers":             {other: "expires, see PurgeHistory"},
	"retention_history":   {other: "folded after a day and expires, see fold_retention_history"},
	"cursor_moves":        {other: "expires after an hour, see mark_move"},
	"log_writes":          {other: "expires after 15 minutes, see purge_writes"},
	"log_trims":           {other: "a work list, emptied by sweep_trimmed"},
	"trim_schedule":       {other: "a work list, reduced to two rows per queue by reschedule_trims"},
	"dropped_partitions":  {other: "a work list, emptied by sweep_dropped"},
	"retained_ledger":     {other: "a work list, emptied by fold_usage"},
	"tenants":             {other: "a row per tenant"},
	"fences":              {other: "a row per tenant that has moved"},
	"parked_rows":         {other: "a tenant's other rows, during the pause of a move"},
	"transfer_ranges":     {other: "a row per partition, during a move"},
	"transfer_partitions": {other: "a row per changed partition or new cursor, during two rounds of a move"},
	"transfer_changes":    {other: "a row per changed key, during two rounds of a move"},
	"stranded_messages":   {other: "what the spools held; emptied by gateways"},
	"closed_tenants":      {other: "a row per deleted tenant"},
	"ephemeral_owners":    {other: "a row per tenant"},
	"timer_counts":        {other: "two rows per tenant"},
	"kv_usage":            {other: "a fixed number of rows per tenant"},
	"config_changes":      {other: "131,072 rows, see config_slots"},
	"config_version":      {other: "16 rows"},
	"cell_totals":         {other: "one row"},
	"system_state":        {other: "a row per switch, one for the control database, and one for brokers of 0.11.0"},
	"epochs":              {other: "the last 1,000"},
	"heartbeat":           {other: "one row"},
	"idle_polls":          {other: "64 rows per broker, with the groups that polled in one minute; see SaveIdlePolls"},
	"maintenance_leases":  {other: "a row per task"},
	"crash_suspects":      {other: "two rows per cursor, and 133 more per group and queue; deleted with the cursor"},
	"expired_groups":      {other: "emptied by gateways, or else after 30 days; see expire_kafka_groups"},
}

func TestEveryTableHasALimitOrAnExpiry(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	rows, _ := w.pool.Query(w.ctx, "SELECT tablename::text FROM pg_tables WHERE schemaname = 'queen'")
	tables, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		t.Fatal(err)
	}
	for _, table := range tables {
		if tableBounds[table] == (bound{}) {
			t.Errorf("nothing bounds queen.%s: count it against a plan limit or let it expire, and add it to tableBounds", table)
		}
	}
	tenant := w.fill("tenant").id
	levels, err := w.store.Levels(w.ctx, []uuid.UUID{tenant})
	if err != nil {
		t.Fatal(err)
	}
	for table, b := range tableBounds {
		if !slices.Contains(tables, table) {
			t.Errorf("tableBounds lists %s, which does not exist", table)
		}
		if b.limit != "" && levels[tenant][b.limit] <= 0 {
			t.Errorf("%s has rows, but the level of its limit %q is %d", table, b.limit, levels[tenant][b.limit])
		}
	}

	// Whatever the storage limit counts must be credited when it is deleted.
	for _, queue := range []string{"sales.orders", "other", "jobs"} {
		if _, _, err := w.store.DeleteQueue(w.ctx, tenant, queue); err != nil {
			t.Fatal(err)
		}
	}
	if used, err := w.store.Usage(w.ctx, []uuid.UUID{tenant}); err != nil || used[0].RetainedBytes != 0 {
		t.Errorf("without queues the tenant retains %+v, error %v", used, err)
	}
}
