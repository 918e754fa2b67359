package move

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/movewire"
)

// abortTime is how long an interrupted command cleans up before it leaves that to the gateways.
const abortTime = 30 * time.Second

// Export says what to export, and how.
type Export struct {
	Cluster     string // slug
	Cell        string // whose copy to export; empty: the cluster's own
	Release     string // of this program
	BytesPerSec int64
	MaxPause    time.Duration
}

// Export writes a cluster as it is at one instant. The cluster pauses once, as in a move.
func (m *Mover) Export(ctx context.Context, to io.Writer, e Export) error {
	h := &Header{Cluster: e.Cluster, Release: e.Release, CreatedAt: time.Now().UTC().Truncate(time.Second)}
	var cluster uuid.UUID
	var slug string
	err := pg.Wrap(m.Pool).QueryRow(ctx, `SELECT c.id, c.cell, t.slug, c.plan_code, c.broker_tenant_uuid
		FROM queengate.clusters c JOIN queengate.tenants t ON t.id = c.tenant_id WHERE c.slug = $1::text`, e.Cluster).
		Scan(&cluster, &slug, &h.Tenant, &h.Plan, &h.BrokerTenant)
	if errors.Is(err, pgx.ErrNoRows) {
		return fmt.Errorf("unknown cluster %s", e.Cluster)
	} else if err != nil {
		return err
	}
	source, err := m.openCell(ctx, cmp.Or(e.Cell, slug), h.BrokerTenant)
	if err != nil {
		return err
	}
	defer source.Close()
	s, err := source.survey(ctx)
	if err != nil {
		return err
	}
	if source.Slug != slug && !s.size.Served {
		return fmt.Errorf("cell %s has no data of it", source.Slug)
	}
	estimate, err := s.estimate(e.MaxPause, false)
	if err != nil {
		return err
	}
	if h.KeyIDs = s.activeKeys(); !s.size.Plain {
		all, _ := s.keys()
		h.KeyIDs = append(h.KeyIDs, source.usedKeys(ctx, slices.DeleteFunc(all, h.hasKey))...)
	}
	return m.runCommand(ctx, func(ctx context.Context, j *job) error { return copyToFile(ctx, j, &fileWriter{to: to}, h) },
		`SELECT queengate.start_export($1, nullif($2, ''), $3, $4, $5)`, cluster, e.Cell, e.BytesPerSec, e.MaxPause.Milliseconds(), estimate.Bytes)
}

func (h *Header) hasKey(id string) bool { return slices.Contains(h.KeyIDs, id) }

func copyToFile(ctx context.Context, j *job, w *fileWriter, h *Header) error {
	source, err := j.openCell(ctx, j.Source)
	if err != nil {
		return err
	}
	defer source.Close()
	if err := w.writeWithin(ctx, entry{Header: h}); err != nil {
		return err
	}
	if err := source.step(ctx, movewire.Begin); err != nil {
		return err
	}
	c := &copier{job: j, source: source, chunkBytes: maxChunkBytes, write: func(ctx context.Context, c *movewire.Chunk) error {
		return w.writeWithin(ctx, entry{Chunk: c})
	}}
	err = c.run(ctx, func(ctx context.Context, m *movewire.Manifest) error {
		if m.Encrypted && len(slices.DeleteFunc(c.activeKeys, h.hasKey)) > 0 {
			return errors.New("the cell's encryption key changed during the export; run it again")
		}
		m.PausedAt = nil
		return w.writeWithin(ctx, entry{Manifest: m})
	})
	if err != nil {
		return err
	}
	return source.step(ctx, movewire.Release)
}

// runCommand creates a job with the statement start, and runs it in this process. If ctx ends, it cancels the job.
func (m *Mover) runCommand(ctx context.Context, copy func(context.Context, *job) error, start string, args ...any) error {
	j := &job{mover: m, holder: uuid.New(), copy: copy}
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	// One statement, so that no job is ever queued without a lease. Interrupting it could leave a job whose id nobody knows.
	err := pg.Wrap(m.Pool).QueryRow(running, fmt.Sprintf(`SELECT queengate.claim_move($%d, $%d, (%s))`, len(args)+1, len(args)+2, start),
		append(args, j.holder, leaseTime)...).Scan(&j.id)
	if err != nil {
		return plainError(err)
	}
	defer context.AfterFunc(ctx, func() {
		time.AfterFunc(abortTime, stop)
		_, _ = pg.Wrap(m.Pool).Exec(running, `SELECT queengate.cancel_move($1)`, j.id) // refused past the commit point
	})()
	j.run(running)
	switch j.State {
	case "done":
		return nil
	case "activating":
		return fmt.Errorf("job %s is not finished; gateways will finish it", j.id)
	}
	return errors.New(cmp.Or(j.Error, "the job was cancelled"))
}

// plainError returns the message of a routine's refusal without its SQL details.
func plainError(err error) error {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return errors.New(e.Message)
	}
	return err
}
