package presence

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/singleflight"

	"github.com/queengate/queengate/controlplane/cellclient"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/databaseid"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/plans"
)

// Databases knows which database each cell's brokers must use. For a cell that has no id in the control database, it asks the
// brokers, and records the id on which they agree. It is safe for concurrent use.
type Databases struct {
	opts     Options
	asking   singleflight.Group // by cell
	contacts sync.Map           // by cell, a *contact for each that has no id and has responded
}

// NewDatabases returns a Databases. It does no I/O, and uses neither the tracker nor the files of o.
func NewDatabases(o Options) *Databases { return &Databases{opts: o} }

// contact is what the brokers of a cell have reported. It is immutable.
type contact struct {
	ids     map[string]string // by address. A broker that stops keeps its entry, so that a restart does not decide a dispute
	claim   string            // the id that they share, databaseid.Disputed, or "" if none has reported one
	pending bool              // a running broker has reported no id
}

// ID returns wire.CellClaims.Database for a cell. Until one of its brokers has responded, it asks them, which takes up to a second.
func (d *Databases) ID(slug string) string {
	cell := d.opts.Snapshot().Cell(slug)
	if cell == nil {
		return ""
	}
	if cell.DatabaseID != "" {
		return cell.DatabaseID
	}
	if known, ok := d.contacts.Load(slug); ok {
		return known.(*contact).claim
	}
	return d.ask(context.Background(), cell).claim
}

// Run records the ids of new cells until ctx ends.
func (d *Databases) Run(ctx context.Context) error {
	for range wait.NowAndEvery(ctx, announceInterval) {
		d.recordAll(ctx)
	}
	return nil
}

func (d *Databases) recordAll(ctx context.Context) {
	snap := d.opts.Snapshot()
	for slug := range d.contacts.Range {
		if cell := snap.Cell(slug.(string)); cell == nil || cell.DatabaseID != "" {
			d.contacts.Delete(slug)
		}
	}
	var recording sync.WaitGroup
	defer recording.Wait()
	for _, cell := range snap.Cells() {
		if cell.DatabaseID == "" && (cell.Status != "dead" || hasClusters(snap, cell.Slug)) {
			recording.Go(func() { d.record(ctx, cell) })
		}
	}
}

// record waits for every running broker, so that the first to be upgraded or connected does not decide alone.
func (d *Databases) record(ctx context.Context, cell *plans.Cell) {
	got := d.ask(ctx, cell)
	if got.pending || got.claim == "" || got.claim == databaseid.Disputed {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	if _, err := pg.Wrap(d.opts.Pool).Exec(ctx, "SELECT queengate.set_cell_database($1, $2, true)", cell.Slug, got.claim); err != nil {
		d.opts.Log.Debug("cannot record the id of a cell's database; will retry", "cell", cell.Slug, "err", err)
	}
}

// ask updates a cell's contact. Concurrent callers share one round of calls.
func (d *Databases) ask(ctx context.Context, cell *plans.Cell) *contact {
	got, _, _ := d.asking.Do(cell.Slug, func() (any, error) {
		last := &contact{}
		if known, ok := d.contacts.Load(cell.Slug); ok {
			last = known.(*contact)
		}
		ctx, cancel := context.WithTimeout(ctx, announceInterval)
		defer cancel()
		brokers, err := cellclient.Open(ctx, cell.Slug, d.opts.Key, strings.Split(d.opts.addresses(cell), ","))
		if err != nil { // the gateway's broker pools report DNS failures
			return last, nil
		}
		defer brokers.Close()
		brokers.DialInProcess(d.opts.InProcess)
		next := askBrokers(ctx, brokers, last.ids)
		if next.claim == databaseid.Disputed && last.claim != next.claim {
			d.opts.Log.Error("the brokers of a cell use different databases; using none of them", "cell", cell.Slug, "databases", next.ids)
		}
		if next.pending || next.claim != "" {
			d.contacts.Store(cell.Slug, next)
		} else {
			d.contacts.Delete(cell.Slug)
		}
		return next, nil
	})
	return got.(*contact)
}

// askBrokers asks all brokers at once. One that reports no id keeps the one that it has in earlier.
func askBrokers(ctx context.Context, cell *cellclient.Cell, earlier map[string]string) *contact {
	got := &contact{ids: map[string]string{}}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, b := range cell.Brokers {
		asking.Go(func() {
			id, responded := b.DatabaseID(ctx)
			mu.Lock()
			defer mu.Unlock()
			got.pending = got.pending || responded && id == ""
			if id = cmp.Or(id, earlier[b.Address]); id != "" {
				got.ids[b.Address] = id
			}
		})
	}
	asking.Wait()
	switch ids := slices.Compact(slices.Sorted(maps.Values(got.ids))); len(ids) {
	case 0:
	case 1:
		got.claim = ids[0]
	default:
		got.claim = databaseid.Disputed
	}
	return got
}

// NameDatabase makes the calls of a command or a background job name the cell's database. If the cell has no id yet, it takes
// the one that the brokers share, and fails if they disagree.
func NameDatabase(ctx context.Context, control *pgxpool.Pool, cell *cellclient.Cell) error {
	const query = `SELECT coalesce(min(database_id), '') FROM queengate.cells WHERE slug = $1`
	if err := pg.Wrap(control).QueryRow(ctx, query, cell.Slug).Scan(&cell.DatabaseID); err != nil || cell.DatabaseID != "" {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, announceInterval)
	defer cancel()
	got := askBrokers(ctx, cell, nil)
	if got.claim == databaseid.Disputed {
		return fmt.Errorf("the brokers use different databases: %v; correct postgres.dsn of the wrong ones", got.ids)
	}
	cell.DatabaseID = got.claim
	return nil
}
