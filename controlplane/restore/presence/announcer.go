package presence

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/controlplane/cellclient"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/protocol/lineage"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/plans"
)

const (
	announceInterval  = time.Second // also the time limit of an announcement
	heartbeatInterval = 2 * time.Second
	heartbeatTimeout  = 10 * time.Second
	resolveInterval   = 10 * time.Second
	// refusalsToStop is the number of rounds in a row in which a running gateway must be refused, and accepted nowhere.
	refusalsToStop = 5
)

// Options are the dependencies of an Announcer.
type Options struct {
	Log      *slog.Logger
	Tracker  *Tracker
	Pool     *pgxpool.Pool // of the control database, with Tracker.Admit
	Snapshot func() *plans.Snapshot
	Key      ed25519.PrivateKey
	Brokers  map[string][]string // addresses by cell, instead of those in the control database
	File     string              // keeps the lineage for the next start; optional

	HeartbeatFile string // keeps the last heartbeat while the gateway is stopped; optional

	InProcess map[string]func() (net.Conn, error) // see cellclient.Cell.DialInProcess
}

// addresses returns a cell's brokers, separated by commas.
func (o *Options) addresses(cell *plans.Cell) string {
	return cmp.Or(strings.Join(o.Brokers[cell.Slug], ","), cell.BaseURL)
}

// Announcer presents a gateway's lineage to every broker once a second, so that even an idle gateway keeps its cells. It is
// a run.Readier: the components after it do not start while the control database seems to be a copy.
type Announcer struct {
	opts     Options
	ready    chan struct{}
	obstacle atomic.Pointer[error] // why it is not ready
	cells    map[string]*openCell
}

type openCell struct {
	*cellclient.Cell // nil until its addresses have been resolved
	addresses        string
	resolved         time.Time
	dead             bool
}

// NewAnnouncer returns an Announcer. It does no I/O.
func NewAnnouncer(o Options) *Announcer {
	return &Announcer{opts: o, ready: make(chan struct{}), cells: map[string]*openCell{}}
}

// Ready is closed once no cell objects to the control database.
func (a *Announcer) Ready() <-chan struct{} { return a.ready }

// Obstacle returns why the gateway may not start, or nil.
func (a *Announcer) Obstacle() error {
	if err := a.obstacle.Load(); err != nil {
		return *err
	}
	return nil
}

// Run announces until ctx ends. It fails if the cells refuse a gateway that has already started.
func (a *Announcer) Run(ctx context.Context) error {
	a.loadLineage()
	a.loadHeartbeat()
	var heartbeats sync.WaitGroup
	defer heartbeats.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	heartbeats.Go(func() { a.writeHeartbeats(ctx) })
	defer a.closeCellsExcept(nil)

	moved := a.awaitCells(ctx)
	if ctx.Err() != nil {
		return nil
	}
	if err := a.settleAtStart(ctx, moved); err != nil {
		a.opts.Log.Warn("cannot check the control database for lost writes; scheduled deletions may be postponed", "err", err)
	}
	a.obstacle.Store(nil)
	close(a.ready)
	heartbeats.Go(func() { a.warnOfHold(ctx) })

	refusals := 0
	for range wait.Every(ctx, announceInterval) {
		if got := a.round(ctx, lineage.Running); !got.refused() || got[lineage.Accepted] != "" {
			refusals = 0
		} else if refusals++; refusals == refusalsToStop {
			return got.refusal()
		}
	}
	heartbeats.Wait()
	a.saveHeartbeat(ctx)
	return nil
}

// loadLineage reads the lineage that the gateway had before its start.
func (a *Announcer) loadLineage() {
	saved, err := os.ReadFile(a.opts.File)
	if err != nil || lineage.Parse(string(saved)) == nil {
		return
	}
	t := a.opts.Tracker
	t.claim.CompareAndSwap(nil, new(string(saved)))
	t.mu.Lock()
	defer t.mu.Unlock()
	t.beforeStart = lineage.IDOf(string(saved))
}

// awaitCells returns when the gateway may start or ctx ends, and reports whether a cell has said lineage.Moved. An unreachable cell
// causes no delay, unless it has refused the database: an outage of production's brokers must not release the copy.
func (a *Announcer) awaitCells(ctx context.Context) (moved bool) {
	var refusedBy string
	for range wait.NowAndEvery(ctx, announceInterval) {
		var obstacle error
		switch got := a.round(ctx, lineage.Starting); {
		case ctx.Err() != nil:
			return false
		case got[lineage.Copy] != "", got.refused() && got[lineage.Accepted] == "":
			refusedBy, obstacle = got.refusingCell(), got.refusal()
		case got[lineage.Waiting] != "":
			obstacle = fmt.Errorf("cell %s: %w", got[lineage.Waiting], errWaiting)
		case a.cells[refusedBy] != nil && announce(ctx, lineage.Running, a.cells[refusedBy].Cell)[lineage.Accepted] == "":
			continue
		default:
			return got[lineage.Moved] != ""
		}
		if last := a.obstacle.Swap(&obstacle); last == nil || !errors.Is(*last, errors.Unwrap(obstacle)) {
			a.opts.Log.Warn("the gateway cannot start yet", "incarnation", lineage.IDOf(a.opts.Tracker.Claim()), "err", obstacle)
		}
	}
	return false
}

var errWaiting = errors.New("the control database was restarted or moved; waiting to be sure that no gateway writes to the previous one")

func (a *Announcer) writeHeartbeats(ctx context.Context) {
	saved := ""
	for range wait.NowAndEvery(ctx, heartbeatInterval) {
		if claim := a.opts.Tracker.Claim(); claim != saved && a.opts.File != "" {
			saved = claim
			if err := datadir.WriteFile(a.opts.File, []byte(claim), 0o600); err != nil {
				a.opts.Log.Warn("cannot save the control database's incarnation; cells may refuse this gateway if it starts during an outage", "err", err)
			}
		}
		bounded, cancel := context.WithTimeout(ctx, heartbeatTimeout)
		if err := a.opts.Tracker.heartbeat(bounded, a.opts.Pool); err != nil {
			a.opts.Log.Debug("cannot write a heartbeat to the control database; will retry", "err", err)
		}
		cancel()
	}
}

// round announces to the cells, and returns the verdicts of those that are not dead. A dead cell can neither stop nor
// delay a gateway's start.
func (a *Announcer) round(ctx context.Context, reason lineage.Reason) verdicts {
	running := reason == lineage.Running
	a.updateCells(ctx, running)
	var live, dead []*cellclient.Cell
	for _, open := range a.cells {
		switch {
		case open.Cell == nil:
		case open.dead:
			dead = append(dead, open.Cell)
		default:
			live = append(live, open.Cell)
		}
	}
	if a.opts.Tracker.readOnly.Load() {
		reason = lineage.ReadOnly
	}
	var announcing sync.WaitGroup
	defer announcing.Wait()
	announcing.Go(func() { announce(ctx, reason, dead...) })
	return announce(ctx, reason, live...)
}

// updateCells opens the cells that get announcements, and closes the others. If the control-plane cache has expired, it keeps
// those that it knew.
//
// A running gateway still forwards the requests of clusters on a dead cell, whose brokers would take its silence for an outage.
func (a *Announcer) updateCells(ctx context.Context, running bool) {
	snap := a.opts.Snapshot()
	listed := snap.Cells()
	if len(listed) == 0 {
		return
	}
	var keep []string
	var resolving sync.WaitGroup
	for _, c := range listed {
		dead := c.Status == "dead"
		if dead && (!running || !hasClusters(snap, c.Slug)) {
			continue
		}
		open := cmp.Or(a.cells[c.Slug], &openCell{})
		open.dead = dead
		a.cells[c.Slug] = open
		keep = append(keep, c.Slug)
		if open.Cell != nil {
			open.DatabaseID = c.DatabaseID
		}
		addresses := a.opts.addresses(c)
		if addresses != open.addresses || strings.Contains(addresses, "dns+") && time.Since(open.resolved) >= resolveInterval {
			resolving.Go(func() { a.resolve(ctx, open, c, addresses) })
		}
	}
	resolving.Wait()
	a.closeCellsExcept(keep)
}

func hasClusters(snap *plans.Snapshot, cell string) bool {
	return slices.ContainsFunc(snap.Clusters(), func(c *plans.Cluster) bool { return c.Cell == cell })
}

// resolve keeps the known brokers if DNS fails, which the gateway's broker pools report.
func (a *Announcer) resolve(ctx context.Context, open *openCell, cell *plans.Cell, addresses string) {
	ctx, cancel := context.WithTimeout(ctx, announceInterval)
	defer cancel()
	open.addresses, open.resolved = addresses, time.Now()
	if next, err := cellclient.Open(ctx, cell.Slug, a.opts.Key, strings.Split(addresses, ",")); err == nil {
		open.close()
		next.DialInProcess(a.opts.InProcess)
		next.DatabaseID = cell.DatabaseID
		open.Cell, next.Lineage = next, a.opts.Tracker.latest
	}
}

func (c *openCell) close() {
	if c.Cell != nil {
		c.Close()
	}
}

func (a *Announcer) closeCellsExcept(keep []string) {
	maps.DeleteFunc(a.cells, func(slug string, open *openCell) bool {
		gone := !slices.Contains(keep, slug)
		if gone {
			open.close()
		}
		return gone
	})
}

// verdicts has, for each verdict, a cell in which a broker gave it.
type verdicts map[lineage.Verdict]string

func (v verdicts) refusingCell() string { return cmp.Or(v[lineage.Copy], v[lineage.Refused]) }
func (v verdicts) refused() bool        { return v.refusingCell() != "" }
func (v verdicts) refusal() error       { return fmt.Errorf("cell %s: %w", v.refusingCell(), errRefused) }

// announce asks all brokers of the cells at once.
func announce(ctx context.Context, reason lineage.Reason, cells ...*cellclient.Cell) verdicts {
	ctx, cancel := context.WithTimeout(ctx, announceInterval)
	defer cancel()
	got := verdicts{}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, c := range cells {
		for _, b := range c.Brokers {
			asking.Go(func() {
				verdict := b.Announce(ctx, reason)
				mu.Lock()
				defer mu.Unlock()
				if got[verdict] = c.Slug; verdict == lineage.Moved {
					got[lineage.Accepted] = c.Slug
				}
			})
		}
	}
	asking.Wait()
	return got
}
