package mesh

import (
	"context"
	"net"
	"sync"

	"github.com/queengate/queengate/internal/network/dnscache"
	"github.com/queengate/queengate/internal/wait"
)

// resolveLoop keeps a link to every address that the peers' names stand for.
func (m *Mesh) resolveLoop(ctx context.Context, wg *sync.WaitGroup) {
	for range wait.NowAndEvery(ctx, m.cfg.Resolve) {
		m.relink(ctx, m.resolve(ctx), wg)
	}
}

// resolve returns the addresses of all peers. A name that cannot be looked up keeps the addresses it had: a resolver
// that is away must not part brokers that still reach each other.
func (m *Mesh) resolve(ctx context.Context) map[string]bool {
	found := map[string]bool{}
	for _, peer := range m.cfg.Peers {
		host, port, err := splitPeer(peer)
		if err != nil {
			continue // Validate has looked at it
		}
		lookup, cancel := context.WithTimeout(ctx, m.cfg.Resolve)
		addrs, err := dnscache.LookupHost(lookup, host)
		cancel()
		if err != nil {
			m.log.Debug("a peer of the mesh cannot be looked up", "peer", peer, "err", err)
			continue
		}
		for _, a := range addrs {
			found[net.JoinHostPort(a, port)] = true
		}
	}
	return found
}

// relink starts and ends links so that they are those of found.
func (m *Mesh) relink(ctx context.Context, found map[string]bool, wg *sync.WaitGroup) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if ctx.Err() != nil {
		return
	}
	for addr, l := range m.links {
		if _, ok := found[addr]; !ok {
			l.cancel()
			delete(m.links, addr)
		}
	}
	for addr := range found {
		if _, ok := m.links[addr]; ok {
			continue
		}
		linkCtx, cancel := context.WithCancel(ctx)
		l := &link{m: m, addr: addr, queue: make(chan outgoing, m.cfg.Queue), cancel: cancel}
		m.links[addr] = l
		wg.Go(func() {
			defer cancel()
			l.run(linkCtx)
		})
	}
}
