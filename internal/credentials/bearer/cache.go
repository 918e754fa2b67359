package bearer

import (
	"fmt"
	"hash/maphash"
	"math/bits"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
)

// Cache holds the claims of verified tokens, each of at most MaxTokenBytes. When it is full, the tenant with the most tokens
// loses its oldest. The caller must check whether a cached token has expired.
type Cache[T any] struct {
	seed maphash.Seed // secret, so that nobody can choose tokens that collide

	mu     sync.RWMutex                            // guards all below
	tokens *fair.Map[uuid.UUID, uint64, cached[T]] // by hash, because a string key would copy the token for every lookup
	swept  time.Time
}

type cached[T any] struct {
	token string
	ends  time.Time // zero: never
	value T
}

const (
	maxCached     = 1 << 24
	sweepInterval = 30 * time.Second
	// A full cache evicts a token of this age for any tenant, because it may be valid for long after its last use.
	cachedIdleAfter = 2 * time.Minute
)

// NewCache returns a cache of size tokens, 2 or more, rounded up to a power of two.
func NewCache[T any](size int) (*Cache[T], error) {
	if size < 2 || size > maxCached {
		return nil, fmt.Errorf("remembered tokens = %d: want 2..%d", size, maxCached)
	}
	limit := int64(1) << bits.Len(uint(size-1))
	return &Cache[T]{seed: maphash.MakeSeed(), tokens: fair.NewMap[uuid.UUID, uint64, cached[T]](limit, cachedIdleAfter)}, nil
}

// Get returns the value of a token, or nil. The value is shared and must not be changed.
func (c *Cache[T]) Get(token []byte) *T {
	hash := maphash.Bytes(c.seed, token)
	c.mu.RLock()
	defer c.mu.RUnlock()
	if e := c.tokens.Get(hash); e != nil && e.token == string(token) {
		return &e.value
	}
	return nil
}

// Put caches a tenant's token until ends, or without a time limit if that is zero.
func (c *Cache[T]) Put(tenant uuid.UUID, token string, value T, now, ends time.Time) {
	hash := maphash.String(c.seed, token)
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.swept) >= sweepInterval {
		c.swept = now
		c.tokens.RemoveIf(func(e *cached[T]) bool { return !e.ends.IsZero() && !now.Before(e.ends) })
	}
	c.tokens.Put(tenant, hash, cached[T]{token, ends, value}, 1)
}
