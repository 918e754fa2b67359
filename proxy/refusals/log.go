// Package refusals keeps refused requests in the control database, so that any gateway can explain one by its request id.
package refusals

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/semaphore"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/wire"
)

const (
	// FlushInterval is how often Flush must be called.
	FlushInterval = 500 * time.Millisecond

	retention       = 24 * time.Hour
	maxMessageBytes = 500
	maxUnsaved      = 20_000 // beyond it the cluster with the most loses some
	rowsPerWrite    = 2000
)

// Log records and finds refusals. It is safe for concurrent use.
type Log struct {
	pool     pg.Pool
	flushing *semaphore.Weighted

	mu       sync.Mutex
	samplers samplers
	unsaved  *fair.Map[sample, *entry, struct{}]
}

type entry struct {
	sample
	wire.Refusal
}

// New returns a Log. Its owner calls Flush and Sweep regularly.
func New(pool *pgxpool.Pool) *Log {
	return &Log{
		pool: pg.Wrap(pool), flushing: semaphore.NewWeighted(1), samplers: newSamplers(),
		unsaved: fair.NewMap[sample, *entry, struct{}](maxUnsaved, 0),
	}
}

// RecordToken keeps a refusal unless sampling leaves it out. For a kept one it calls request, which describes the request and
// must set RequestID to a UUID. cluster is uuid.Nil if it is unknown. reason says why a token was refused, and is "" if the
// cause is not a token. RecordToken does no I/O.
func (l *Log) RecordToken(cluster uuid.UUID, e *wire.Error, reason wire.TokenReason, now time.Time, request func() wire.Refusal) {
	l.mu.Lock()
	defer l.mu.Unlock()
	into := sample{cluster: cluster, tokens: reason != ""}
	s := l.samplers.of(into, now)
	c := cause{code: e.Code, reason: reason}
	if e.Limit != nil {
		c.limit = e.Limit.Name
	}
	if !l.samplers.keep(s, c, now) {
		s.skipped = true
		return
	}
	added := &entry{sample: into}
	if lost, full := l.unsaved.Add(into, added, struct{}{}); full {
		if l.samplers.of(lost.sample, now).skipped = true; lost == added {
			return
		}
	}
	r := request()
	r.At, r.Code, r.Message = now.UTC(), e.Code, e.Text()
	r.Reason = reason
	r.Sampled, s.skipped = s.skipped, false
	if len(r.Message) > maxMessageBytes {
		r.Message = strings.ToValidUTF8(r.Message[:maxMessageBytes], "") + "…"
	}
	if e.Limit != nil {
		r.Limit = new(wire.RefusedLimit(*e.Limit))
	}
	added.Refusal = r
}

// Flush saves everything recorded so far. After an error the next call tries again.
func (l *Log) Flush(ctx context.Context) error {
	if err := l.flushing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer l.flushing.Release(1)
	l.mu.Lock()
	var unsaved []*entry
	for e := range l.unsaved.OldestFirst {
		unsaved = append(unsaved, e)
	}
	l.mu.Unlock()
	for batch := range slices.Chunk(unsaved, rowsPerWrite) {
		if err := l.insert(ctx, batch); err != nil {
			return fmt.Errorf("save refusals: %w", err)
		}
		l.mu.Lock()
		for _, e := range batch {
			l.unsaved.Remove(e)
		}
		l.mu.Unlock()
	}
	return nil
}

// insert skips the entries that are already saved, and those of deleted clusters. Without the lock, a concurrent deletion
// would violate the foreign key.
func (l *Log) insert(ctx context.Context, batch []*entry) error {
	var (
		ids, details []string
		clusters     []uuid.UUID
		times        []time.Time
	)
	for _, e := range batch {
		detail, err := json.Marshal(e.Refusal)
		if err != nil {
			continue // a number that JSON cannot hold must not block the other entries
		}
		ids, clusters, times, details = append(ids, e.RequestID), append(clusters, e.cluster), append(times, e.At), append(details, string(detail))
	}
	_, err := l.pool.Exec(ctx, `INSERT INTO queengate.refusals (request_id, cluster_id, at, detail)
		SELECT r.id::uuid, c.id, r.at, r.detail::json
		FROM unnest($1::text[], $2::uuid[], $3::timestamptz[], $4::text[]) AS r (id, cluster, at, detail)
		LEFT JOIN (SELECT id FROM queengate.clusters WHERE id = ANY ($2) FOR KEY SHARE) c ON c.id = r.cluster
		WHERE c.id IS NOT NULL OR r.cluster = $5
		ON CONFLICT DO NOTHING`, ids, clusters, times, details, uuid.Nil)
	return err
}

// Find returns a refusal, or a wire.NotFound error. Unless cluster is uuid.Nil, it finds only that cluster's. For a request
// of the last seconds it may wait a second, until the gateway that refused it has saved it.
func (l *Log) Find(ctx context.Context, id, cluster uuid.UUID, now time.Time) (r wire.Refusal, err error) {
	if err := l.Flush(ctx); err != nil {
		return r, err
	}
	read := func() error {
		return l.pool.QueryRow(ctx, "SELECT detail FROM queengate.refusals WHERE request_id = $1 AND at >= $2 AND ($3 OR cluster_id = $4)",
			id, Oldest(now), cluster == uuid.Nil, cluster).Scan(&r)
	}
	if err = read(); errors.Is(err, pgx.ErrNoRows) && recent(id, now) {
		wait.Sleep(ctx, 2*FlushInterval)
		err = read()
	}
	if errors.Is(err, pgx.ErrNoRows) {
		return r, notFound(cluster)
	}
	Explain(&r)
	return r, err
}

func notFound(cluster uuid.UUID) error {
	text := "refusal not found: the request was not refused (a broker's 404 is no refusal), is over 24 hours old, or was left out by sampling."
	if cluster != uuid.Nil {
		text = "refusal not found in this cluster. If the request named no cluster, or had an unknown key or a malformed token, " +
			"the operator can look it up. Otherwise it was for another cluster, was not refused (a broker's 404 is no refusal), " +
			"is over 24 hours old, or was left out by sampling."
	}
	text += " Errors of logins and of the console and admin APIs are not kept."
	return wire.Errorf(wire.NotFound, "%s %s", text, samplingRule)
}

// recent reads the start of a request from its id.
func recent(id uuid.UUID, now time.Time) bool {
	return id.Version() == 7 && now.Sub(time.Unix(id.Time().UnixTime())).Abs() < 3*time.Second
}

// Sweep deletes the refusals that are over 24 hours old.
func (l *Log) Sweep(ctx context.Context, now time.Time) error {
	for {
		deleted, err := l.pool.Exec(ctx, `DELETE FROM queengate.refusals WHERE request_id = ANY (ARRAY(
			SELECT request_id FROM queengate.refusals WHERE at < $1 ORDER BY at LIMIT $2 FOR UPDATE SKIP LOCKED))`, now.Add(-retention), rowsPerWrite)
		if err != nil {
			return fmt.Errorf("delete old refusals: %w", err)
		}
		if deleted.RowsAffected() < rowsPerWrite {
			return nil
		}
	}
}
