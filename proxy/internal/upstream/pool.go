package upstream

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/internal/network/dnscache"
	"github.com/queengate/queengate/plans"
)

// Pool holds the brokers of one cell. Safe for concurrent use.
type Pool struct {
	log          *slog.Logger
	Cell         string
	Self         plans.Cluster // identity for the gateway's own requests
	slowStart    time.Duration // 0: none
	onBrokerLost func()        // see Pools.OnBrokerLost

	// Guarded by Pools.mu.
	source     string // unparsed endpoints
	endpoints  []Endpoint
	known      resolved
	resolveNow chan struct{} // triggers a DNS lookup; capacity 1

	members  atomic.Pointer[[]*Broker] // immutable, by address
	ejecting sync.Mutex                // serializes ejection decisions

	// mu guards wake, which is closed and replaced when a broker's state changes, or the brokers do.
	mu   sync.Mutex
	wake chan struct{}
}

func newPool(log *slog.Logger, cell string, slowStart time.Duration) *Pool {
	p := &Pool{log: log, Cell: cell, slowStart: slowStart, resolveNow: make(chan struct{}, 1), wake: make(chan struct{}), onBrokerLost: func() {}}
	p.Self = plans.Cluster{Slug: GatewaySubject, Cell: cell}
	p.members.Store(&[]*Broker{})
	return p
}

// Brokers returns the members sorted by address. The caller must not modify the slice.
func (p *Pool) Brokers() []*Broker { return *p.members.Load() }

func (p *Pool) changed() {
	p.mu.Lock()
	close(p.wake)
	p.wake = make(chan struct{})
	p.mu.Unlock()
}

// Changes returns a channel that is closed at the next change of health or membership. Call it before Pick so that no
// change is missed.
func (p *Pool) Changes() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.wake
}

// Available reports whether any broker meets the need.
func (p *Pool) Available(n Need) bool {
	return slices.ContainsFunc(p.Brokers(), func(b *Broker) bool { return b.Available(n) })
}

// serves reports whether the address has a live broker that accepts the gateway's key.
func (p *Pool) serves(address string) bool {
	return slices.ContainsFunc(p.Brokers(), func(b *Broker) bool { return b.Address == address && b.Is(Live) && !b.RejectsKey() })
}

// canEject reports whether at least half of the brokers would remain in service without b.
func (p *Pool) canEject(b *Broker) bool {
	all, others := p.Brokers(), 0
	for _, o := range all {
		if o != b && o.Available(NeedLive) && !o.RejectsKey() {
			others++
		}
	}
	return 2*others >= len(all)
}

// setBrokers replaces the membership. Retained brokers keep their state and connections, and removed ones finish their
// requests. Brokers added to a non-empty pool begin in slow start.
func (p *Pool) setBrokers(addresses []string, start func(*Broker)) {
	old := map[string]*Broker{}
	for _, b := range p.Brokers() {
		old[b.Address] = b
	}
	next := make([]*Broker, 0, len(addresses))
	var fresh []*Broker
	for _, a := range addresses {
		b := old[a]
		if delete(old, a); b == nil {
			b = newBroker(p, a)
			if len(p.Brokers()) > 0 && p.slowStart > 0 {
				b.recoveredAt.Store(time.Now().UnixNano())
			}
			fresh = append(fresh, b)
		}
		next = append(next, b)
	}
	if len(fresh) == 0 && len(old) == 0 {
		return
	}
	for _, b := range fresh {
		start(b)
	}
	p.members.Store(&next)
	for _, b := range old {
		b.stopProbes()
	}
	p.log.Info("broker pool changed", "cell", p.Cell, "brokers", addresses)
	p.changed()
}

// Config holds the settings shared by all pools.
type Config struct {
	Brokers        map[string][]string // addresses by cell; overrides the cell's base URL
	ConnectTimeout time.Duration
	MaxIdleConns   int // per broker
	ProbeInterval  time.Duration
	SlowStart      time.Duration // ramp-up time of a recovered broker; disabled unless positive
	Multiplex      bool          // share one connection per broker among small requests

	InProcess map[string]func() (net.Conn, error) // replaces the network for these broker addresses
}

// Pools holds one Pool per cell and probes their brokers. Set its exported fields before first use; it is then safe for
// concurrent use.
type Pools struct {
	log           *slog.Logger
	dialer        *dialer
	tokens        *Tokens
	override      map[string]string
	interval      time.Duration
	slowStart     time.Duration
	multiplex     bool
	ProbeTimeouts [probes]time.Duration // for /livez and /readyz
	probe         prober
	checkKey      func(*Broker)
	lookup        lookup
	OnBrokerLost  func(cell string) // called when a broker leaves service without draining
	stop          context.CancelFunc
	probing       context.Context // canceled by stop
	probers       sync.WaitGroup

	// mu guards byCell, closed, and the brokers of the pools.
	mu     sync.RWMutex
	byCell map[string]*Pool
	closed bool
}

// NewPools returns an empty set of pools. Call Close to stop their probes.
func NewPools(log *slog.Logger, c Config, t *Tokens) *Pools {
	d := &dialer{connectTimeout: c.ConnectTimeout, maxIdle: c.MaxIdleConns, inProcess: c.InProcess}
	ps := &Pools{
		log: log, dialer: d, tokens: t, override: map[string]string{}, interval: c.ProbeInterval, slowStart: max(c.SlowStart, 0), multiplex: c.Multiplex,
		lookup: dnscache.LookupHost, OnBrokerLost: func(string) {}, byCell: map[string]*Pool{},
	}
	ps.ProbeTimeouts = [probes]time.Duration{livez: livezTimeout, readyz: readyzTimeout}
	ps.probe, ps.checkKey = ps.probeHTTP, ps.checkKeyHTTP
	for cell, urls := range c.Brokers {
		ps.override[cell] = strings.Join(urls, ",")
	}
	ps.probing, ps.stop = context.WithCancel(context.Background())
	return ps
}

// source returns a cell's unparsed broker addresses.
func (ps *Pools) source(snap *plans.Snapshot, cell string) (string, error) {
	if s, ok := ps.override[cell]; ok {
		return s, nil
	}
	c := snap.Cell(cell)
	if c == nil {
		return "", fmt.Errorf("cell %s is unknown", cell)
	}
	return c.BaseURL, nil
}

// Get returns the cell's pool, creating it on first use. It fails for an unknown cell or an invalid address.
func (ps *Pools) Get(snap *plans.Snapshot, cell string) (*Pool, error) {
	source, err := ps.source(snap, cell)
	if err != nil {
		return nil, err
	}
	ps.mu.RLock()
	p := ps.byCell[cell]
	same := p != nil && p.source == source
	ps.mu.RUnlock()
	if same {
		return p, nil
	}
	return ps.configure(cell, source)
}

// WatchedCells returns the cells that hold clusters or may get new ones, sorted.
func WatchedCells(snap *plans.Snapshot) []string {
	cells := map[string]struct{}{}
	for _, c := range snap.Clusters() {
		cells[c.Cell] = struct{}{}
	}
	for _, c := range snap.Cells() {
		if c.Status == "active" {
			cells[c.Slug] = struct{}{}
		}
	}
	return slices.Sorted(maps.Keys(cells))
}

// Update applies a new snapshot's broker addresses to the existing pools, and removes the pools of deleted cells.
func (ps *Pools) Update(_, snap *plans.Snapshot) {
	for _, p := range ps.All() {
		if _, err := ps.source(snap, p.Cell); err != nil {
			ps.remove(p)
		} else if _, err := ps.Get(snap, p.Cell); err != nil {
			ps.log.Warn("cannot update broker pool", "cell", p.Cell, "err", err)
		}
	}
}

// remove stops a pool's probes. Its requests in flight finish.
func (ps *Pools) remove(p *Pool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	delete(ps.byCell, p.Cell)
	p.endpoints = nil
	p.setBrokers(nil, nil)
}

// configure creates a cell's pool or updates its addresses.
func (ps *Pools) configure(cell, source string) (*Pool, error) {
	endpoints, err := ParseEndpoints(source)
	if err != nil {
		return nil, fmt.Errorf("cell %s: %w", cell, err)
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p := ps.byCell[cell]
	if p != nil && p.source == source {
		return p, nil
	}
	if p == nil {
		p = newPool(ps.log, cell, ps.slowStart)
		p.onBrokerLost = func() { ps.OnBrokerLost(cell) }
		if !ps.closed {
			ps.probers.Go(func() { ps.resolve(p) })
		}
	}
	p.source, p.endpoints = source, endpoints
	p.setBrokers(p.known.addresses(endpoints), ps.startLocked)
	ps.byCell[cell] = p
	select {
	case p.resolveNow <- struct{}{}:
	default: // a lookup is already pending
	}
	return p, nil
}

// startLocked sets up a new broker and starts its probes.
func (ps *Pools) startLocked(b *Broker) {
	b.dialer, b.conns.max, b.streams.max = ps.dialer, ps.dialer.maxIdle, ps.dialer.maxIdle
	if ps.closed {
		return
	}
	ctx, stop := context.WithCancel(ps.probing)
	var running sync.WaitGroup
	for which := range probes {
		running.Go(func() { ps.watch(ctx, b, which) })
	}
	running.Go(func() { ps.watchKey(ctx, b) })
	ps.probers.Go(func() {
		running.Wait()
		b.closeConns()
	})
	if ps.multiplex {
		ps.probers.Go(func() { ps.keepMultiplexed(ctx, b) })
	}
	b.stopProbes = stop
}

// resolve periodically refreshes the pool's dns+ endpoints.
func (ps *Pools) resolve(p *Pool) {
	tick := time.NewTicker(resolveInterval)
	defer tick.Stop()
	for {
		select {
		case <-ps.probing.Done():
			return
		case <-tick.C:
		case <-p.resolveNow:
		}
		ps.mu.RLock()
		endpoints, known := p.endpoints, p.known
		ps.mu.RUnlock()
		if endpoints == nil {
			return // the pool was removed
		}
		next, err := known.resolve(ps.probing, endpoints, ps.lookup, p.serves)
		if err != nil && ps.probing.Err() == nil {
			ps.log.Warn("cannot resolve broker addresses; using the known brokers", "cell", p.Cell, "err", err)
		}
		ps.mu.Lock()
		if slices.Equal(p.endpoints, endpoints) && !ps.closed {
			p.known = next
			p.setBrokers(next.addresses(endpoints), ps.startLocked)
		}
		ps.mu.Unlock()
	}
}

// All returns the pools in use, sorted by cell.
func (ps *Pools) All() []*Pool {
	ps.mu.RLock()
	defer ps.mu.RUnlock()
	return slices.SortedFunc(maps.Values(ps.byCell), func(a, b *Pool) int { return cmp.Compare(a.Cell, b.Cell) })
}

// Close stops all probes, including those of later pools, and closes idle connections.
func (ps *Pools) Close() {
	ps.mu.Lock()
	ps.closed = true
	ps.mu.Unlock()
	ps.stop()
	ps.probers.Wait()
	for _, p := range ps.All() {
		for _, b := range p.Brokers() {
			b.closeConns()
		}
	}
}
