package batch

import (
	"sync"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/telemetry/tracing"
)

// PerTenant gives each tenant a Combiner of its own for as long as it has calls. It is for statements that may take long because of
// one tenant, so that the others must not share them.
type PerTenant[In, Out any, K comparable] struct {
	config Config[In, Out, K]

	mu      sync.Mutex
	tenants map[uuid.UUID]*tenantCombiner[In, Out, K]
}

type tenantCombiner[In, Out any, K comparable] struct {
	*Combiner[In, Out, K]
	users int
}

// NewPerTenant returns a PerTenant whose combiners all have the given configuration.
func NewPerTenant[In, Out any, K comparable](config Config[In, Out, K]) *PerTenant[In, Out, K] {
	return &PerTenant[In, Out, K]{config: config, tenants: map[uuid.UUID]*tenantCombiner[In, Out, K]{}}
}

// Do is Combiner.Do on the tenant's combiner.
func (p *PerTenant[In, Out, K]) Do(span tracing.Span, tenant uuid.UUID, ins ...In) []Call[In, Out] {
	p.mu.Lock()
	c := p.tenants[tenant]
	if c == nil {
		c = &tenantCombiner[In, Out, K]{Combiner: NewCombiner(p.config, nil)}
		p.tenants[tenant] = c
	}
	c.users++
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if c.users--; c.users == 0 {
			delete(p.tenants, tenant)
		}
	}()
	return c.Do(span, tenant, ins...)
}
