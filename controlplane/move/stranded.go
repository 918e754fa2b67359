package move

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/internal/wait"
)

const (
	strandedInterval = 5 * time.Second
	// strandedTimeout bounds the work for one tenant or the listing of one cell. The next turn continues it.
	strandedTimeout = 30 * time.Second
)

// forwardStranded delivers the messages that a broker spooled without knowing that their cluster was frozen or had moved.
// A broker may be down for any time, so every cell that was ever a source is asked. Several gateways may do this at once,
// because the receiving broker looks for duplicates.
func (m *Mover) forwardStranded(ctx context.Context) {
	var cells sync.WaitGroup
	defer cells.Wait()
	var busy sync.Map // a hung cell must not delay the others
	for range wait.Every(ctx, strandedInterval) {
		sources, err := m.formerSources(ctx)
		if err != nil {
			continue // the next turn asks again
		}
		for slug := range m.stranded.Range {
			if !slices.Contains(sources, slug.(string)) {
				m.stranded.Delete(slug)
			}
		}
		for _, slug := range sources {
			if _, running := busy.LoadOrStore(slug, true); !running {
				cells.Go(func() {
					defer busy.Delete(slug)
					m.forwardFrom(ctx, slug)
				})
			}
		}
	}
}

func (m *Mover) countStranded() (total int64) {
	for _, n := range m.stranded.Range {
		total += n.(int64)
	}
	return total
}

// formerSources returns the cells that can have stranded messages.
func (m *Mover) formerSources(ctx context.Context) ([]string, error) {
	rows, _ := pg.Wrap(m.Pool).Query(ctx, `SELECT slug FROM queengate.cells WHERE status <> 'dead' AND slug IN (SELECT source FROM queengate.moves)`)
	return pgx.CollectRows(rows, pgx.RowTo[string]) // reports the error of Query too
}

// CheckUnneeded reports why a cell without clusters must not be deleted yet. spooled counts the messages in its spools.
func (m *Mover) CheckUnneeded(ctx context.Context, slug string, spooled func() (int64, error)) error {
	sources, err := m.formerSources(ctx)
	if err != nil || !slices.Contains(sources, slug) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	source, err := m.openCell(ctx, slug, uuid.Nil)
	var waiting int64
	if err == nil {
		defer source.Close()
		waiting, err = spooled() // first, because messages go from a spool to the table
	}
	var found *movewire.Message
	if err == nil {
		found, err = source.send(ctx, source.Brokers[0], movewire.Message{Step: movewire.ListStranded})
	}
	if err != nil {
		return fmt.Errorf("cannot check cell %s for buffered messages of moved clusters; if it is gone for good, set its status to dead: %w", slug, err)
	}
	if waiting += found.Number; waiting > 0 {
		return fmt.Errorf("cell %s still has %d buffered messages of moved clusters; wait until gateways have forwarded them", slug, waiting)
	}
	return nil
}

func (m *Mover) forwardFrom(ctx context.Context, slug string) {
	listing, cancel := context.WithTimeout(ctx, strandedTimeout)
	defer cancel()
	source, err := m.openCell(listing, slug, uuid.Nil)
	if err != nil {
		return
	}
	defer source.Close()
	found, err := source.do(listing, movewire.Message{Step: movewire.ListStranded})
	if err != nil {
		return // the gateway's health checks report an unavailable cell
	}
	m.stranded.Store(slug, found.Number)
	if found.Tenants, err = m.withoutBackedUp(listing, source, found.Tenants); err != nil {
		return // the next turn asks again
	}
	for _, source.tenant = range found.Tenants {
		if err := m.forward(ctx, source); err != nil && ctx.Err() == nil {
			m.Log.Warn("cannot forward the spooled messages of a moved cluster; will retry", "cell", slug, "broker_tenant", source.tenant, "err", err)
		}
	}
}

// withoutBackedUp keeps, for a rescue cell, only the tenants that were assigned to it. The messages of the others are part of
// the backup: they were forwarded long ago, or belong to a deleted cluster that may yet be attached.
func (m *Mover) withoutBackedUp(ctx context.Context, source *cell, tenants []uuid.UUID) ([]uuid.UUID, error) {
	if len(tenants) == 0 {
		return nil, nil
	}
	described, err := source.do(ctx, movewire.Message{Step: movewire.Describe})
	if err != nil || !described.Broker.Rescue {
		return tenants, err
	}
	rows, _ := pg.Wrap(m.Pool).Query(ctx, `SELECT DISTINCT broker_tenant FROM queengate.moves WHERE broker_tenant = ANY ($1) AND target = $2`, tenants, source.Slug)
	return pgx.CollectRows(rows, pgx.RowTo[uuid.UUID]) // reports the error of Query too
}

// forward delivers one tenant's messages in order, or drops them if its cluster was deleted.
func (m *Mover) forward(ctx context.Context, source *cell) error {
	ctx, cancel := context.WithTimeout(ctx, strandedTimeout)
	defer cancel()
	var slug string
	var target *cell
	err := pg.Wrap(m.Pool).QueryRow(ctx, `SELECT cell FROM queengate.clusters WHERE broker_tenant_uuid = $1`, source.tenant).Scan(&slug)
	if err == nil {
		if target, err = m.openCell(ctx, slug, source.tenant); err != nil {
			return err
		}
		defer target.Close()
	} else if !errors.Is(err, pgx.ErrNoRows) {
		return err
	} else if err := m.checkDeleted(ctx, source.tenant); err != nil {
		return err
	}
	for {
		page, err := source.do(ctx, movewire.Message{Step: movewire.ReadStranded})
		if err != nil || len(page.IDs) == 0 {
			return err
		}
		if target == nil {
			m.Log.Info("dropping the spooled messages of a deleted cluster", "broker_tenant", source.tenant, "messages", len(page.IDs))
		} else if _, err := target.do(ctx, movewire.Message{Step: movewire.StoreStranded, Records: page.Records}); err != nil {
			return err
		}
		if _, err := source.do(ctx, movewire.Message{Step: movewire.DeleteStranded, IDs: page.IDs}); err != nil {
			return err
		}
	}
}

// checkDeleted fails for a tenant that has no cluster only because the control database was restored.
func (m *Mover) checkDeleted(ctx context.Context, tenant uuid.UUID) error {
	var deleted bool
	err := pg.Wrap(m.Pool).QueryRow(ctx, `SELECT EXISTS (SELECT FROM queengate.deleted_broker_tenants WHERE broker_tenant = $1::text)
		OR EXISTS (SELECT FROM queengate.operations WHERE action = 'cell_data_wiped' AND target = $1::text)`, tenant.String()).Scan(&deleted)
	if err == nil && !deleted {
		err = errors.New("no cluster owns them; run queengate reconcile")
	}
	return err
}
