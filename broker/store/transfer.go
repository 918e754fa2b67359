package store

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/wire"
)

// Settled fences are left out after 30 days, when no gateway or cache can be that old. The database still enforces them.
var fences = statement(`SELECT v.version, f.tenant, coalesce(f.attempt, 0), coalesce(f.state, '')
FROM (SELECT sum(version)::bigint AS version FROM queen.config_version) v
LEFT JOIN queen.fences f ON f.state NOT IN ('active', 'gone') OR f.changed_at > now() - interval '30 days'`)

// Fences returns the fences by tenant, and the configuration version, which changes whenever one of them does.
func (s *Store) Fences(ctx context.Context) (all map[uuid.UUID]movewire.Fence, version int64, err error) {
	all = map[uuid.UUID]movewire.Fence{}
	err = s.query(ctx, "read fences", fences, nil, func(rows pgx.Rows) error {
		var tenant *uuid.UUID
		var f movewire.Fence
		err := rows.Scan(&version, &tenant, &f.Attempt, &f.State)
		if tenant != nil {
			all[*tenant] = f
		}
		return err
	})
	return all, version, err
}

var strand = statement(`WITH kept AS (
    INSERT INTO queen.stranded_messages (tenant, record) SELECT $1, r FROM unnest($2::bytea[]) WITH ORDINALITY AS u (r, n) ORDER BY n)
SELECT true`)

// Strand keeps spool records of a tenant that is fenced, in order, until a gateway forwards them to the tenant's cell.
func (s *Store) Strand(ctx context.Context, tenant uuid.UUID, records [][]byte) error {
	return s.commit(ctx, "keep spooled messages of a moved tenant", strand, []any{tenant, records}, []any{nil})
}

// clearStep is how many rows of a table one commit deletes from a cell that a tenant has left.
const clearStep = 2000

// longestStep bounds a statement of a transfer. Parking and restoring rows takes as long as the pause, which the mover limits.
const longestStep = 150 * time.Second

const selectCopies = `SELECT f.tenant, f.attempt, f.state, f.arrived, EXISTS (SELECT FROM queen.parked_rows p WHERE p.tenant = f.tenant) FROM queen.fences f`

var (
	setStepTimeout = statement(`SELECT set_config('statement_timeout', $1::bigint::text, true)`)

	beginTransfer   = statement(`SELECT queen.begin_transfer($1, $2)`)
	nextRound       = statement(`SELECT queen.next_round($1, $2, $3)`)
	trackPartitions = statement(`SELECT queen.track_partitions($1, $2, $3)`)
	pauseTenant     = statement(`SELECT queen.pause_tenant($1, $2, $3)`)
	freezeTenant    = statement(`SELECT * FROM queen.freeze_tenant($1, $2, $3)`)
	releaseTenant   = statement(`SELECT queen.release_tenant($1, $2)`)
	leaveCell       = statement(`SELECT queen.leave_cell($1, $2)`)
	discardTransfer = statement(`SELECT queen.discard_transfer($1, $2)`)
	clearTenant     = statement(`SELECT queen.clear_tenant($1, $2, $3)`)
	receiveTenant   = statement(`SELECT queen.receive_tenant($1, $2)`)
	finishTransfer  = statement(`SELECT queen.finish_transfer($1, $2, $3, $4, $5, $6, $7, $7::timestamptz IS NULL)`)
	activateTenant  = statement(`SELECT queen.activate_tenant($1, $2)`)
	reopenTenant    = statement(`SELECT queen.reopen_tenant($1, $2, $3, $4)`)

	lastPause = statement(`SELECT coalesce(max(extract(epoch FROM changed_at - paused_at) * 1000), 0)::bigint
FROM queen.fences WHERE tenant = $1 AND attempt = $2 AND state = 'active'`)
	readCopy   = statement(selectCopies + ` WHERE f.tenant = $1`)
	listCopies = statement(selectCopies + ` WHERE f.tenant > $1 ORDER BY f.tenant LIMIT 1000`)

	// An envelope holds its key's id in the clear. A compressed segment (byte 3) hides it, so it counts for every key.
	findKeys = statement(`SELECT ARRAY(SELECT k FROM unnest($2::text[]) k, decode(k, 'hex') key_id
WHERE EXISTS (SELECT FROM queen.stored_values($1) v
               WHERE position(CASE WHEN v.source = 'kv' THEN key_id ELSE textsend(encode('\x01' || key_id, 'base64')) END IN v.value) > 0)
   OR EXISTS (SELECT FROM queen.timers t WHERE t.tenant_id = $1 AND position(key_id IN t.payload) > 0)
   OR EXISTS (SELECT FROM queen.log_dlq d WHERE d.tenant_id = $1 AND position(key_id IN d.payload) > 0)
   OR EXISTS (SELECT FROM queen.stream_queries q JOIN queen.stream_state s ON s.query_id = q.id
               WHERE q.tenant_id = $1 AND position(key_id IN s.value) > 0)
   OR EXISTS (SELECT FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id
               WHERE q.tenant_id = $1 AND p.sealed AND EXISTS (SELECT FROM queen.log_segments s
                   WHERE s.partition_id = p.id AND s.end_offset >= p.log_start AND (get_byte(s.blob, 3) <> 0 OR position(key_id IN s.blob) > 0) OFFSET 0)))`)

	strandedTenants = statement(`SELECT coalesce(array_agg(DISTINCT tenant), '{}'), count(*) FROM queen.stranded_messages`)
	deleteStranded  = statement(`DELETE FROM queen.stranded_messages WHERE tenant = $1 AND id = ANY ($2)`)
	readStranded    = statement(`SELECT array_agg(id ORDER BY id), array_agg(record ORDER BY id) FROM (
    SELECT *, sum(octet_length(record)) OVER (ORDER BY id) - octet_length(record) AS before
    FROM (SELECT id, record FROM queen.stranded_messages WHERE tenant = $1 ORDER BY id LIMIT 1000) s) s
WHERE before < 262144`)

	describeDatabase = statement(`SELECT clock_timestamp(), concat_ws('/', pg_postmaster_start_time(), current_database()), queen.can_precopy()`)
	transferSize     = statement(`SELECT (coalesce((SELECT retained_bytes FROM queen.tenants WHERE tenant_id = $1), 0)
        + (SELECT coalesce(sum(bytes), 0) FROM queen.retained_ledger WHERE tenant_id = $1)
        + (SELECT coalesce(sum(bytes), 0) FROM queen.kv_usage WHERE tenant_id = $1))::bigint,
    n.live, n.live > 0 OR EXISTS (SELECT FROM queen.fences WHERE tenant = $1 AND state IN ('copying', 'paused', 'frozen')),
    NOT EXISTS (SELECT FROM queen.tenants WHERE tenant_id = $1 AND encrypts) AND NOT EXISTS (SELECT FROM queen.queues q
        WHERE q.tenant_id = $1 AND EXISTS (SELECT FROM queen.log_partitions p WHERE p.queue_id = q.id AND p.sealed)),
    queen.count_idle_rows($1)
FROM queen.count_rows($1, '{live}', 5000000) AS n (live)`)
)

// Transfer runs one step of a move, export or import in one transaction; it serves the brokers' internal transfer route.
// wire.PreconditionFailed means that the attempt cannot continue, and wire.Conflict that no attempt can succeed.
func (s *Store) Transfer(ctx context.Context, tenant uuid.UUID, in *movewire.Message) (out *movewire.Message, err error) {
	const op = "transfer"
	began := time.Now()
	err = s.inTx(ctx, op, func(tx pgx.Tx) error {
		out = new(movewire.Message)
		timeoutMS := longestStep.Milliseconds()
		if in.TimeoutMS > 0 {
			timeoutMS = min(timeoutMS, max(in.TimeoutMS-time.Since(began).Milliseconds(), 1))
		}
		if _, err := tx.Exec(ctx, setStepTimeout, timeoutMS); err != nil {
			return err
		}
		if err := (&transferStep{tx: tx, tenant: tenant, in: in, out: out}).run(ctx); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, pg.AwaitStandby) // a repeated step may have written nothing
		return err
	})
	if pe, ok := errors.AsType[*pgconn.PgError](err); ok && !pg.Unavailable(err) {
		switch {
		case pe.Code == "QG004":
			return nil, wire.Errorf(wire.PreconditionFailed, "%s", pe.Message)
		case pe.Code == "QG005", pg.BadData(pe), strings.HasPrefix(pe.Code, "42"), strings.HasPrefix(pe.Code, "54"):
			return nil, wire.Errorf(wire.Conflict, "%s", pe.Message)
		case pe.Code == "57014":
			return nil, &wire.Error{Code: wire.BrokerOverloaded, Detail: "the step was cancelled at its time limit"}
		case pe.Code == "55P03":
			return nil, &wire.Error{Code: wire.BrokerOverloaded, Detail: "the step gave way to the cluster's other transactions"}
		}
	}
	return out, pg.Error(op, err)
}

// transferStep is one call of Transfer.
type transferStep struct {
	tx      pgx.Tx
	tenant  uuid.UUID
	in, out *movewire.Message
}

func (t *transferStep) run(ctx context.Context) error {
	in, out := t.in, t.out
	call := func(sql string, args ...any) pgx.Row {
		return t.tx.QueryRow(ctx, sql, append([]any{t.tenant, in.Attempt}, args...)...)
	}
	switch in.Step {
	case movewire.Describe:
		return t.describe(ctx)
	case movewire.Begin:
		return call(beginTransfer).Scan(nil)
	case movewire.Round:
		return call(nextRound, in.Number).Scan(nil)
	case movewire.Track:
		return call(trackPartitions, in.Number).Scan(&out.Number)
	case movewire.Read, movewire.ReadPartitions:
		return t.read(ctx)
	case movewire.Pause, movewire.Resume:
		return call(pauseTenant, in.Step == movewire.Pause).Scan(nil)
	case movewire.Freeze:
		m := new(movewire.Manifest)
		out.Manifest = m
		return call(freezeTenant, in.Number).Scan(&m.LastID, &m.KVVersion, &m.RetainedBytes, &m.Encrypted, &m.PausedAt)
	case movewire.Release:
		if err := call(releaseTenant).Scan(nil); err != nil {
			return err
		}
		return call(lastPause).Scan(&out.Number)
	case movewire.FindKeys:
		return t.tx.QueryRow(ctx, findKeys, t.tenant, in.Keys).Scan(&out.Keys)
	case movewire.Leave:
		return call(leaveCell).Scan(nil)
	case movewire.Discard:
		return call(discardTransfer).Scan(&out.Done)
	case movewire.Clear:
		return call(clearTenant, clearStep).Scan(&out.Done)
	case movewire.Receive:
		return call(receiveTenant).Scan(nil)
	case movewire.Write, movewire.WritePartitions:
		return t.write(ctx)
	case movewire.Finish:
		// Ids end at 2^34 and KV versions at 2^53. Imports of release 0.3.0 could raise a cell's sequences to half of that, and
		// its clusters must still be able to leave.
		m := in.Manifest
		if m == nil || m.LastID >= 3<<32 || m.KVVersion >= 7<<50 {
			return wire.Errorf(wire.InvalidRequest, "manifest: missing, or its counters are out of range")
		}
		return call(finishTransfer, in.Number, m.LastID, m.KVVersion, m.RetainedBytes, m.PausedAt).Scan(nil)
	case movewire.Activate:
		return call(activateTenant).Scan(&out.Number)
	case movewire.ListCopies:
		var err error
		out.Copies, err = t.copies(ctx, listCopies, in.After)
		return err
	case movewire.Reopen:
		return call(reopenTenant, in.Number, clearStep).Scan(&out.Done)
	case movewire.ListStranded:
		return t.tx.QueryRow(ctx, strandedTenants).Scan(&out.Tenants, &out.Number)
	case movewire.ReadStranded:
		return t.tx.QueryRow(ctx, readStranded, t.tenant).Scan(&out.IDs, &out.Records)
	case movewire.DeleteStranded:
		_, err := t.tx.Exec(ctx, deleteStranded, t.tenant, in.IDs)
		return err
	}
	return wire.Errorf(wire.InvalidRequest, "step: %q is unknown", in.Step)
}

func (t *transferStep) describe(ctx context.Context) error {
	tables, err := t.tables(ctx)
	if err != nil {
		return err
	}
	digest := sha256.New()
	for _, table := range tables {
		fmt.Fprintln(digest, table.Name, table.Method, table.Names, table.Types)
	}
	t.out.Broker = &movewire.Broker{Schema: fmt.Sprintf("%.8x", digest.Sum(nil))}
	if t.in.Number == 1 {
		size := new(movewire.Size)
		row := t.tx.QueryRow(ctx, transferSize, t.tenant)
		if err := row.Scan(&size.Bytes, &size.LiveRows, &size.Served, &size.Plain, &size.IdleRows); err != nil {
			return err
		}
		t.out.Size = size
	}
	found, err := t.copies(ctx, readCopy, t.tenant)
	if err != nil {
		return err
	}
	if t.out.Copy = new(movewire.Copy); len(found) > 0 {
		t.out.Copy = &found[0]
	}
	return t.tx.QueryRow(ctx, describeDatabase).Scan(&t.out.Broker.Clock, &t.out.Broker.Database, &t.out.Broker.Precopy)
}

func (t *transferStep) copies(ctx context.Context, sql string, tenant uuid.UUID) ([]movewire.Copy, error) {
	rows, _ := t.tx.Query(ctx, sql, tenant) // CollectRows reports the error
	return pgx.CollectRows(rows, pgx.RowToStructByPos[movewire.Copy])
}

// movingTable is a table whose rows are copied: see queen.transfer_tables.
type movingTable struct {
	Name, Method, Scope string
	Key                 []string
	Names, Types        []string // of its columns
	Renumbered          []bool
}

// precopied reports whether the steps ReadPartitions and WritePartitions copy the table.
func (m *movingTable) precopied() bool {
	return m.Name == "log_partitions" || m.Name == "log_consumers"
}

var movingTables = statement(`SELECT l.name, l.method, l.scope, l.key, c.*
FROM queen.transfer_tables() l
CROSS JOIN LATERAL (SELECT array_agg(name), array_agg(type), array_agg(renumbered) FROM queen.transfer_columns(l.name)) c
WHERE l.method NOT IN ('local', 'cell') ORDER BY l.ordinal`)

// tables reads the catalog on every step, so that a migration during a move cannot drop a column unnoticed.
func (t *transferStep) tables(ctx context.Context) ([]movingTable, error) {
	rows, _ := t.tx.Query(ctx, movingTables) // CollectRows reports the error
	return pgx.CollectRows(rows, pgx.RowToStructByPos[movingTable])
}

// columnList returns the quoted names, each with the prefix, separated by commas.
func columnList(prefix string, names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = prefix + pgx.Identifier{name}.Sanitize()
	}
	return strings.Join(quoted, ", ")
}
