// Package dnscache keeps brokers, PostgreSQL and Redis reachable during a DNS outage.
//
// Every connection still looks its host up, so a new address is used at once. The last addresses serve only when that
// lookup fails or is slow. The cache belongs to the process, so a rare caller profits from the lookups of a frequent one.
//
// It is for names that the operator configures. URLs from tenants go through the address guards of internal/credentials/bearer.
package dnscache

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// slowLookup leaves time to connect within the shortest deadline, the half second of a liveness probe.
	slowLookup    = 200 * time.Millisecond
	lookupTimeout = 30 * time.Second
	maxNames      = 4096
)

var (
	mu     sync.Mutex // guards these variables and the fields of every entry
	names  = map[string]*entry{}
	logger *slog.Logger
)

// entry is the state of one name. At most one lookup of it runs at a time.
type entry struct {
	addresses []string      // from the last successful lookup, unless the name was deleted since
	err       error         // of the last lookup
	done      chan struct{} // closed when the running lookup ends; nil if none runs
	started   time.Time
}

// SetLogger replaces slog's default logger for reporting the start and the end of an outage.
func SetLogger(log *slog.Logger) {
	mu.Lock()
	defer mu.Unlock()
	logger = log
}

// LookupHost returns the current addresses of a host, or its last ones if DNS fails or is slow. A name that no longer exists
// loses its addresses, because another server may get them.
func LookupHost(ctx context.Context, host string) ([]string, error) {
	if isLiteral(host) {
		return []string{host}, nil
	}
	mu.Lock()
	e := entryOf(host)
	if e.done == nil {
		e.done, e.started = make(chan struct{}), time.Now()
		go e.refresh(context.WithoutCancel(ctx), host, e.addresses != nil)
	}
	done := e.done
	var slow <-chan time.Time
	if e.addresses != nil {
		slow = time.After(slowLookup - time.Since(e.started))
	}
	mu.Unlock()

	select {
	case <-done:
	case <-slow:
	case <-ctx.Done():
	}
	mu.Lock()
	defer mu.Unlock()
	switch {
	case e.addresses != nil:
		return slices.Clone(e.addresses), nil
	case ctx.Err() != nil:
		return nil, &net.DNSError{Name: host, Err: ctx.Err().Error(), UnwrapErr: ctx.Err(), IsTimeout: errors.Is(ctx.Err(), context.DeadlineExceeded)}
	}
	return nil, e.err
}

// IsNotFound reports whether err says that a name does not exist or has no address.
func IsNotFound(err error) bool {
	dns, ok := errors.AsType[*net.DNSError](err)
	return ok && dns.IsNotFound
}

func isLiteral(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

// entryOf finds or adds an entry. A full cache drops the name that was looked up longest ago. The caller holds mu.
func entryOf(host string) *entry {
	if names[host] == nil {
		if len(names) == maxNames {
			delete(names, slices.MinFunc(slices.Collect(maps.Keys(names)), func(a, b string) int { return names[a].started.Compare(names[b].started) }))
		}
		names[host] = new(entry)
	}
	return names[host]
}

// refresh outlives its callers, so that a slow resolver's response serves the next connection.
func (e *entry) refresh(ctx context.Context, host string, cached bool) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	found, err := net.DefaultResolver.LookupHost(ctx, host)
	if cached && IsNotFound(err) {
		// "No such host" for one search domain or address family can hide the failure of the relevant query. The first
		// lookup is not strict, because it would then fail whenever an irrelevant query does.
		strict := net.Resolver{PreferGo: true, StrictErrors: true, Dial: net.DefaultResolver.Dial}
		found, err = strict.LookupHost(ctx, host)
	}

	mu.Lock()
	log, failed := cmp.Or(logger, slog.Default()), e.err != nil
	if e.err = err; err == nil || IsNotFound(err) {
		e.addresses = found
	}
	close(e.done)
	e.done = nil
	mu.Unlock()

	switch {
	case cached && IsNotFound(err):
		log.Warn("DNS name no longer exists; forgetting its addresses", "host", host)
	case cached && err != nil && !failed:
		log.Warn("DNS lookup failed; using the last known addresses", "host", host, "err", err)
	case err == nil && failed:
		log.Info("DNS lookup works again", "host", host)
	}
}
