package cache

import (
	"time"

	"github.com/google/uuid"
)

type sealingEntry struct {
	seals   bool
	loaded  time.Time
	version int64
}

const (
	// sealingAge limits how long an answer is used. It can change without the tenant's configuration, when an upgrade ends.
	sealingAge = 30 * time.Second
	// maxSealingEntries limits Names.sealing, which also has tenants that were deleted.
	maxSealingEntries = 100_000
)

// SealsValues reports whether the tenant's error texts and trace data are encrypted. It calls load unless a fresh answer is cached.
func (n *Names) SealsValues(tenant uuid.UUID, load func() (bool, error)) (bool, error) {
	n.mu.RLock()
	known := n.sealing[tenant]
	fresh := time.Since(known.loaded) < sealingAge && !n.changedLocked(tenant, known.version)
	n.mu.RUnlock()
	if fresh {
		return known.seals, nil
	}
	version := n.Version()
	seals, err := load()
	if err != nil {
		return false, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.sealing) >= maxSealingEntries {
		clear(n.sealing)
	}
	n.sealing[tenant] = sealingEntry{seals, time.Now(), version}
	return seals, nil
}
