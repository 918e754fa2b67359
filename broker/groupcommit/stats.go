package groupcommit

import "time"

// Stats is a snapshot of a Committer's counters and gauges.
type Stats struct {
	Flushes    uint64 // database calls, including blocking ones
	Segments   uint64 // segments sent in them
	Stored     uint64 // frames committed
	Duplicates uint64 // frames that the database found to be duplicates
	Followers  uint64 // frames that repeated another of their segment
	CacheHits  uint64 // pushes separated because the cache could not rule out one of their ids
	BusySkips  uint64 // segments skipped because another session held the row
	Solos      uint64 // segments that waited for their row in a call of their own
	Splits     uint64 // bisections after a permanent error
	Seconds    uint64 // flushes that started while another was in flight
	Hydrations uint64 // partitions loaded into the dedup cache
	TopUps     uint64 // loads of further pages, and of the gaps that other brokers' writes left in the cache
	ReadErrors uint64 // cache loads that failed or did not fit
	Evictions  uint64 // partitions or time slices dropped from the cache for room
	Refused    uint64 // pushes refused with wire.BrokerOverloaded
	Turns      uint64 // how often the turn passed from one tenant to another

	SearchedIDs   uint64        // hashes read by searches outside the shared commits
	SearchTime    time.Duration // spent in those searches
	CacheTooSmall bool          // pushes keep searching for ids that did not fit in the cache

	InFlight        int   // flushes
	Pending         int   // accepted pushes that lack a result
	PendingBytes    int64 // their cost
	PendingTenants  int   // their tenants
	Reading         int   // partitions with a cache load waiting or running
	CachePartitions int
	CacheBytes      int64
}

// Stats returns the counters and gauges.
func (c *Committer) Stats() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.stats
	s.InFlight = c.inFlight
	s.Pending = c.pending
	s.PendingBytes = c.budget.Used()
	s.PendingTenants = c.budget.Owners()
	s.Turns = c.ready.Turns()
	s.Refused = c.budget.Refused()
	s.Reading = c.loads.active + c.loads.queue.Len()
	s.CachePartitions = len(c.cache.entries)
	s.CacheBytes = c.cache.bytes
	s.Evictions = c.cache.evictions
	s.CacheTooSmall = c.overflows >= overflowSearches && time.Since(c.overflowAt) < overflowQuiet
	return s
}

// add adds the counters of one flush.
func (s *Stats) add(o *Stats) {
	s.Flushes += o.Flushes
	s.Segments += o.Segments
	s.Stored += o.Stored
	s.Duplicates += o.Duplicates
	s.Followers += o.Followers
	s.CacheHits += o.CacheHits
	s.BusySkips += o.BusySkips
	s.Splits += o.Splits
}
