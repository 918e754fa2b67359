package move

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/controlplane/cellclient"
	"github.com/queengate/queengate/internal/protocol/movewire"
)

const (
	checkTimeout = 10 * time.Second
	// maxClockSkew bounds how far leases, timers and retention shift when a cluster changes its database.
	maxClockSkew = 250 * time.Millisecond
	// A pause takes about pauseBase, plus pausePerRow for each queue, partition and cursor that it copies, and
	// pausePerIdleRow for each that was copied before.
	pauseBase       = 200 * time.Millisecond
	pausePerRow     = 60 * time.Microsecond
	pausePerIdleRow = 2 * time.Microsecond
	// maxChunkBytes bounds a chunk, and with it the memory of a move.
	maxChunkBytes = 4 << 20
)

// Estimate is what a move will cost.
type Estimate struct {
	Bytes int64
	Pause time.Duration

	precopy bool // partitions and cursors are copied before the pause
}

// survey is what all brokers of a cell report.
type survey struct {
	cell    string
	brokers map[string]*movewire.Broker // by address
	schema  string
	size    movewire.Size
	spooled int
	// The database's clock is ahead of ours by at least minAhead and at most maxAhead.
	minAhead, maxAhead time.Duration
}

// survey fails unless every broker responds: one that does not could hold spooled messages.
func (c *cell) survey(ctx context.Context) (*survey, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	s := &survey{cell: c.Slug, brokers: map[string]*movewire.Broker{}}
	var mu sync.Mutex
	return s, c.all(ctx, func(b *cellclient.Broker) error {
		in := movewire.Message{Step: movewire.Describe}
		if b == c.Brokers[0] {
			in.Number = 1
		}
		sent := time.Now()
		out, err := c.send(ctx, b, in)
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		s.brokers[b.Address], s.spooled = out.Broker, s.spooled+out.Broker.Spooled
		if out.Size != nil {
			s.size, s.schema = *out.Size, out.Broker.Schema
			s.minAhead, s.maxAhead = time.Until(out.Broker.Clock), out.Broker.Clock.Sub(sent)
		}
		return nil
	})
}

// keys returns the ids of all encryption keys in the cell, and whether it can encrypt.
func (s *survey) keys() (ids []string, encrypts bool) {
	for _, b := range s.brokers {
		ids, encrypts = append(ids, b.Keys...), encrypts || b.Encrypts
	}
	slices.Sort(ids)
	return slices.Compact(ids), encrypts
}

// canPrecopy reports whether every broker can copy partitions and cursors before the pause.
func (s *survey) canPrecopy() bool {
	for _, b := range s.brokers {
		if !b.Precopy {
			return false
		}
	}
	return true
}

// estimate fails if the pause is expected to exceed maxPause.
func (s *survey) estimate(maxPause time.Duration, precopy bool) (Estimate, error) {
	var idle int64
	if precopy {
		idle = min(s.size.IdleRows, s.size.LiveRows)
	}
	rows := s.size.LiveRows - idle
	pause := pauseBase + time.Duration(rows)*pausePerRow + time.Duration(idle)*pausePerIdleRow
	e := Estimate{Bytes: s.size.Bytes, Pause: pause.Round(time.Millisecond), precopy: precopy}
	if e.Pause > maxPause {
		return e, fmt.Errorf("the cluster has %d queues, partitions, cursors, and running, retrying or cancelled jobs to copy while paused, so its pause would take about %v; raise the maximum pause of %v",
			rows, e.Pause, maxPause)
	}
	return e, nil
}

// checkTarget reports why the cell cannot receive a cluster that needs the keys.
func (s *survey) checkTarget(keys []string, encrypts bool) error {
	if s.size.Served {
		return errTargetHasData(s.cell)
	}
	for address, b := range s.brokers {
		if b.Rescue {
			return fmt.Errorf("cell %s is a rescue cell and takes no cluster; choose another", s.cell)
		}
		if i := slices.IndexFunc(keys, func(id string) bool { return !slices.Contains(b.Keys, id) }); i >= 0 {
			return fmt.Errorf("broker %s of cell %s lacks the encryption key %s; add it to the broker's keys", address, s.cell, keys[i])
		}
		if encrypts && !b.Encrypts {
			return fmt.Errorf("broker %s of cell %s has no key to encrypt with", address, s.cell)
		}
	}
	return nil
}

// chunkBytes returns the size of the chunks that all brokers accept.
func (s *survey) chunkBytes() int {
	n := maxChunkBytes
	for _, b := range s.brokers {
		n = min(n, b.MaxBodyBytes/2)
	}
	return n
}

func errTargetHasData(cell string) error {
	return fmt.Errorf("cell %s already has data of this cluster: two cells may share a database, or one was restored; run queengate reconcile", cell)
}

// activeKeys returns the ids of the keys with which the cell may encrypt new data.
func (s *survey) activeKeys() (ids []string) {
	for _, b := range s.brokers {
		if b.ActiveKey != "" {
			ids = append(ids, b.ActiveKey)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// usedKeys returns those of the keys with which the tenant's data may be encrypted: all, if the search fails or takes too long.
func (c *cell) usedKeys(ctx context.Context, ids []string) []string {
	if len(ids) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if found, err := c.send(ctx, c.Brokers[0], movewire.Message{Step: movewire.FindKeys, Keys: ids}); err == nil {
		return found.Keys
	}
	return ids
}

// checkKeys reports a key that the tenant's data needs and the target lacks. It searches the data only for such keys.
func checkKeys(ctx context.Context, source *cell, from, to *survey) error {
	if from.size.Plain {
		return to.checkTarget(nil, false)
	}
	all, encrypts := from.keys()
	if err := to.checkTarget(from.activeKeys(), encrypts); err != nil {
		return err
	}
	lacking := slices.DeleteFunc(all, func(id string) bool { return to.checkTarget([]string{id}, false) == nil })
	return to.checkTarget(source.usedKeys(ctx, lacking), false)
}

// checkMove asks both cells, and returns the target's survey, or the cause if the move cannot work.
func checkMove(ctx context.Context, source, target *cell, maxPause time.Duration) (e Estimate, to *survey, err error) {
	from, err := source.survey(ctx)
	if err != nil {
		return e, nil, err
	}
	to, err = target.survey(ctx)
	if err != nil {
		return e, nil, err
	}
	if from.schema != to.schema {
		return e, nil, fmt.Errorf("cells %s and %s have different schemas; run queengate migrate on both with the same release", from.cell, to.cell)
	}
	if skew := max(from.minAhead-to.maxAhead, to.minAhead-from.maxAhead); skew > maxClockSkew {
		return e, nil, fmt.Errorf("the database clocks of cells %s and %s differ by %v; want at most %v", from.cell, to.cell, skew.Round(time.Millisecond), maxClockSkew)
	}
	if err := checkKeys(ctx, source, from, to); err != nil {
		return e, nil, err
	}
	e, err = from.estimate(maxPause, from.canPrecopy() && to.canPrecopy())
	return e, to, err
}

// Check asks the brokers of both cells whether a broker tenant can move, and changes nothing. The error is the cause.
func (m *Mover) Check(ctx context.Context, tenant uuid.UUID, from, to string, maxPause time.Duration) (Estimate, error) {
	source, err := m.openCell(ctx, from, tenant)
	if err != nil {
		return Estimate{}, err
	}
	defer source.Close()
	target, err := m.openCell(ctx, to, tenant)
	if err != nil {
		return Estimate{}, err
	}
	defer target.Close()
	e, _, err := checkMove(ctx, source, target, maxPause)
	return e, err
}

// Databases returns the movewire.Broker.Database of each broker that responds. The cell need not be registered, and addresses has
// the form of its base URL.
func (m *Mover) Databases(ctx context.Context, slug, addresses string) (databases []string) {
	addresses = cmp.Or(strings.Join(m.Brokers[slug], ","), addresses)
	brokers, err := cellclient.Open(ctx, slug, m.Key, strings.Split(addresses, ","))
	if err != nil {
		return nil
	}
	defer brokers.Close()
	c := &cell{Cell: brokers}
	var mu sync.Mutex
	_ = c.all(ctx, func(b *cellclient.Broker) error { // a broker that fails is left out
		out, err := c.send(ctx, b, movewire.Message{Step: movewire.Describe})
		if err != nil || out.Broker == nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		databases = append(databases, out.Broker.Database)
		return nil
	})
	return databases
}
