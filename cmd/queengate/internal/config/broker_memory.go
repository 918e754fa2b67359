package config

import (
	"github.com/queengate/queengate/cmd/queengate/internal/memory"
	"github.com/queengate/queengate/internal/settings/conf"
)

// shareOfMemory is the size of a cache that takes its share of broker.memory_mb.
const shareOfMemory = -1

func declareMemory(s *conf.Set, c *Broker) {
	conf.Int(s, &c.MemoryMB, "memory_mb", "Target for the resident memory of the process, in MiB. It sizes the caches and paces garbage collection, but refuses no work: pending pushes, responses, waiting polls and ephemeral queues have their own limits and can exceed it. See docs/operations/sizing.md.", 128, 1<<21)
	conf.Int(s, &c.DedupCacheMB, "dedup_cache_mb", "Deduplication cache in MiB; 0 turns it off, -1 is half of broker.memory_mb.", shareOfMemory, 1<<20, cacheSize("QUEEN_DEDUP_CACHE", "QUEEN_DEDUP_CACHE_MB"))
	conf.Int(s, &c.LeaseCacheMB, "lease_cache_mb", "Cache of leased messages in MiB, which speeds up acks; 0 turns it off, -1 is 1/24 of broker.memory_mb.", shareOfMemory, 1<<20, cacheSize("QUEEN_ACK_REGISTRY", "QUEEN_ACK_REGISTRY_MB"))
	conf.Int(s, &c.SegmentCacheMB, "segment_cache_mb", "Cache of decompressed segments in MiB; 0 turns it off, -1 is 1/16 of broker.memory_mb.", shareOfMemory, 1<<20)
	s.Check(func() error { c.shareMemory(); return nil })
}

// shareMemory sizes the caches that have no size of their own. One that is set above its share raises the target by the
// difference.
func (c *Broker) shareMemory() {
	total := c.MemoryMB
	for size, share := range map[*int]int{&c.DedupCacheMB: total / 2, &c.LeaseCacheMB: total / 24, &c.SegmentCacheMB: total / 16} {
		if *size == shareOfMemory {
			*size = share
		}
		total += max(0, *size-share)
	}
	c.MemoryLimit = memory.Limit(total) << 20
}

// mebibytes converts the size of a cache to bytes. 0 becomes -1, which turns the cache off.
func mebibytes(n int) int64 {
	if n == 0 {
		return -1
	}
	return int64(n) << 20
}
