package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/queengate/queengate/internal/dbfault"
	"github.com/queengate/queengate/internal/obs"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/upstream"
)

// Health returns the gateway's readiness checks by name: it is not draining, it has a snapshot, and it serves at least
// one cell. A lost cell does not fail them while another is served, or load balancers would drop all tenants with it.
func (g *Gateway) Health() map[string]obs.Health {
	return map[string]obs.Health{"gateway": g.healthy, "snapshot": g.hasSnapshot, "brokers": g.hasBrokers}
}

func (g *Gateway) healthy(context.Context) (string, error) {
	if !g.serving.Load() {
		return "", errors.New("not serving")
	}
	return fmt.Sprintf("%d connections", g.acceptor.Open()), nil
}

func (g *Gateway) hasSnapshot(context.Context) (string, error) {
	s := g.book.Snapshot()
	if s == nil {
		return "", errors.New("no snapshot of the control database")
	}
	n, noun := len(s.Clusters()), "clusters"
	if n == 1 {
		noun = "cluster"
	}
	return fmt.Sprintf("change %d, %d %s", s.Seq(), n, noun), nil
}

func (g *Gateway) hasBrokers(context.Context) (string, error) {
	s := g.book.Snapshot()
	if s == nil {
		return "", nil
	}
	var lost []error
	var facts []string
	impaired := false
	cells := upstream.WatchedCells(s)
	for _, cell := range cells {
		fact, err := g.cells.health(s, cell)
		if err != nil {
			lost, fact = append(lost, err), err.Error()+" ("+fact+")"
		}
		impaired = impaired || err != nil || g.cells.databaseFault(cell) != dbfault.None
		facts = append(facts, fact)
	}
	if len(lost) < len(cells) || len(s.Clusters()) == 0 {
		lost = nil
	}
	fact := strings.Join(facts, "; ")
	if impaired {
		fact = obs.Degraded(fact)
	}
	return fact, errors.Join(lost...)
}

// databaseFault returns what the probes of a cell's brokers say about its database.
func (cs *Cells) databaseFault(cell string) dbfault.Fault {
	p, err := cs.pools.Get(cs.book.Snapshot(), cell)
	if err != nil {
		return dbfault.None
	}
	return p.DatabaseFault()
}

// health describes a cell's brokers, and fails unless a live one accepts the gateway's token. A cell whose database is
// down counts as served: it spools pushes and holds polls.
func (cs *Cells) health(s *plans.Snapshot, cell string) (fact string, _ error) {
	p, err := cs.pools.Get(s, cell)
	if err != nil {
		return cell + ": no brokers", err
	}
	served := false
	var each []string
	err = fmt.Errorf("cell %s has no live broker", cell)
	for _, b := range p.Brokers() {
		word := b.State()
		if b.Is(upstream.Live) {
			if why := b.Rejection(); why != nil {
				word, err = word+", refuses this gateway's token", fmt.Errorf("cell %s: %w", cell, why)
			} else {
				served = true
			}
		}
		if fault := b.DatabaseFault(); fault != dbfault.None {
			word += " (" + string(fault) + ")"
		}
		each = append(each, b.Address+" "+word)
	}
	if served {
		err = nil
	}
	return cell + ": " + strings.Join(each, ", "), err
}

// downBrokerTimeout is how long CheckReady waits for a broker that probes report as down. It may just have started.
const downBrokerTimeout = 250 * time.Millisecond

// CheckReady fails, with the cause, unless a broker of the cell accepts the gateway's token and reaches a database whose
// disk is not full. It asks the brokers, because probes lag behind a cell that was just added, started or lost.
// ctx needs a deadline.
func (cs *Cells) CheckReady(ctx context.Context, cell string) error {
	p, err := cs.pools.Get(cs.book.Snapshot(), cell)
	if err != nil {
		return err
	}
	if p.DatabaseFault() == dbfault.DiskFull {
		return fmt.Errorf("cell %s: %s", cell, dbfault.DiskFull)
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	brokers := p.Brokers()
	results := make(chan error, len(brokers))
	for _, b := range brokers {
		asking.Go(func() {
			ctx := ctx
			if !b.Is(upstream.Ready) {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, downBrokerTimeout)
				defer cancel()
			}
			results <- cs.callBroker(ctx, b, &p.Self, "GET", upstream.KeyCheckPath, nil, &struct{}{})
		})
	}
	for range brokers {
		if err = <-results; err == nil {
			return nil
		}
	}
	for _, b := range brokers {
		err = cmp.Or(b.Rejection(), err)
	}
	return fmt.Errorf("cell %s has no ready broker: %w", cell, err)
}
