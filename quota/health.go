package quota

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/queengate/queengate/quota/internal/redispipe"
)

// evictionCheckEvery is how often the eviction policy of Redis is read.
const evictionCheckEvery = 10 * time.Second

// connectRoundTrips is how many round trips a new connection may need, with TLS and a look-up of the primary.
const connectRoundTrips = 8

// FleetStatus says how this gateway shares limits with others.
type FleetStatus struct {
	Mode     string // "local", "exact" or "leased"
	Redis    string // "none", "ok" or "unavailable"
	Gateways int    // running, this one included
	Problem  string // why limits are not shared as they should be, for operators; empty when they are
}

// FleetStatus does no I/O.
func (g *Gate) FleetStatus() FleetStatus {
	s := FleetStatus{Mode: "local", Redis: "none", Gateways: 1 + int(g.peers.others.Load())}
	var problems []string
	if n := g.peers.unshared.Load(); n > 0 {
		problems = append(problems, fmt.Sprintf(
			"plans are enforced more than once: this gateway shares no Redis with %d of the %d gateways; give all the same redis.url", n, s.Gateways,
		))
	}
	if f := g.fleet; f != nil {
		s.Mode, s.Redis, s.Gateways = "exact", "ok", max(s.Gateways, int(f.live.Load()))
		if f.leases {
			s.Mode = "leased"
		}
		if !f.connected() {
			s.Redis = "unavailable"
			problems = append(problems, describeFailure(f.pipe.Failure()))
		}
		if policy := f.evicts(); policy != "" {
			problems = append(problems, "Redis may evict keys, which refills rate limits: change maxmemory-policy from "+policy+" to noeviction")
		}
	}
	s.Problem = strings.Join(problems, "; ")
	return s
}

// misconfigured reports whether err is a failure that waiting will not cure.
func misconfigured(err error) bool {
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return untrusted || errors.Is(err, redispipe.ErrUnsupported) || redis.IsAuthError(err) || redis.IsPermissionError(err)
}

func describeFailure(err error) string {
	if misconfigured(err) {
		return fmt.Sprintf("Redis is misconfigured: %v", err)
	}
	return fmt.Sprintf("Redis is unavailable: %v", err)
}

// connect prepares the connections to Redis, with a time limit of its own, and reports whether it succeeded.
func (f *fleet) connect() bool {
	ctx, cancel := context.WithTimeout(context.Background(), max(time.Second, connectRoundTrips*f.pipe.Budget))
	defer cancel()
	err := f.pipe.Connect(ctx)
	if err == nil {
		f.pipe.Loaded.Store(true)
		return true
	}
	if misconfigured(err) && !misconfigured(f.pipe.Failure()) {
		f.log.Error("Redis is misconfigured; check redis.url and the server", "err", err)
	}
	f.pipe.Fail(err)
	return false
}

// evicts returns the policy by which Redis may evict keys, or "".
func (f *fleet) evicts() string {
	policy, _ := f.eviction.Load().(string)
	return policy
}

// checkEviction warns when Redis may evict keys. A user that may not run INFO cannot tell.
func (f *fleet) checkEviction(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	policy, err := f.pipe.EvictionPolicy(ctx)
	if err == nil && f.eviction.Swap(policy) != policy && policy != "" {
		f.log.Warn("Redis may evict keys, which refills rate limits; set maxmemory-policy to noeviction", "policy", policy)
	}
}

// repeat calls do at once and then at every interval, until ctx ends.
func repeat(ctx context.Context, every time.Duration, do func(context.Context)) {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for ctx.Err() == nil {
		do(ctx)
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}
