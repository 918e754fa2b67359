package store

import (
	"context"
	"strings"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

const (
	timerColumns = `t.queue, t.timer_key, (SELECT p.name FROM queen.log_partitions p WHERE p.id = t.partition_id), t.txn,
t.message_id, nullif(t.producer_sub, ''), t.deliver_at, t.created_at, t.updated_at`
	timersOfQueue = ` FROM queen.timers t WHERE t.tenant_id = $1 AND t.queue = $2`
)

// No lock. Index: timers_pkey.
var (
	getTimer    = statement(`SELECT ` + timerColumns + `, t.partition_id, t.payload` + timersOfQueue + ` AND t.timer_key = $3`)
	countTimers = statement(`SELECT count(*)` + timersOfQueue + ` AND t.timer_key BETWEEN $3 AND $4`)
	listTimers  = statement(`SELECT ` + timerColumns + timersOfQueue + ` AND t.timer_key BETWEEN $3 AND $4 AND t.timer_key > $5
ORDER BY t.timer_key LIMIT $6`)
)

// maxKeySuffix, appended to a prefix, sorts at or after every timer key with that prefix.
var maxKeySuffix = strings.Repeat(string(utf8.MaxRune), wire.MaxNameBytes/utf8.UTFMax)

func timerFields(t *wire.Timer) []any {
	return []any{&t.Queue, &t.Key, &t.Partition, &t.TransactionID, &t.MessageID, &t.ProducerSub, &t.DeliverAt, &t.CreatedAt, &t.UpdatedAt}
}

// Timer returns a pending timer, if Found, and the id of its partition. Payload is the content as stored.
func (s *Store) Timer(ctx context.Context, tenant uuid.UUID, queue, key string) (t wire.Timer, partition int64, err error) {
	err = s.query(ctx, "read timer", getTimer, []any{tenant, queue, key}, func(rows pgx.Rows) error {
		t.Found = true
		return rows.Scan(append(timerFields(&t), &partition, &t.Payload)...)
	})
	return t, partition, err
}

// CountTimers counts the pending timers of a queue whose keys begin with prefix.
func (s *Store) CountTimers(ctx context.Context, tenant uuid.UUID, queue, prefix string) (n int64, err error) {
	err = s.query(ctx, "count timers", countTimers, []any{tenant, queue, prefix, prefix + maxKeySuffix},
		func(rows pgx.Rows) error { return rows.Scan(&n) })
	return n, err
}

// ListTimers returns a page of pending timers. The page ends early once its texts exceed maxBytes.
func (s *Store) ListTimers(ctx context.Context, tenant uuid.UUID, queue string, q wire.TimerQuery, maxBytes int) (wire.TimerPage, error) {
	page := wire.TimerPage{Rows: []wire.Timer{}}
	args := []any{tenant, queue, q.Prefix, q.Prefix + maxKeySuffix, q.After, q.Limit + 1}
	err := s.query(ctx, "list timers", listTimers, args, func(rows pgx.Rows) error {
		n := len(page.Rows)
		if n == q.Limit || maxBytes < 0 {
			page.Truncated, page.NextAfter = true, &page.Rows[n-1].Key
			return nil
		}
		for _, column := range rows.RawValues() {
			maxBytes -= len(column)
		}
		page.Rows = append(page.Rows, wire.Timer{})
		return rows.Scan(timerFields(&page.Rows[n])...)
	})
	return page, err
}
