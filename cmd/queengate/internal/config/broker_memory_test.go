package config

import "testing"

func TestOneSettingSizesTheCachesAndTheMemoryLimit(t *testing.T) {
	t.Parallel()
	for env, want := range map[string][4]int{
		"QUEENGATE_BROKER_MEMORY_MB=":         {380, 190, 15, 23},
		"QUEENGATE_BROKER_MEMORY_MB=960":      {960, 480, 40, 60},
		"QUEENGATE_BROKER_DEDUP_CACHE_MB=512": {702, 512, 15, 23},
		"QUEENGATE_BROKER_SEGMENT_CACHE_MB=0": {380, 190, 15, 0},
	} {
		c, _, _, err := loadBroker(env, "PG_HOST=h")
		b := &c.Broker
		if got := [4]int{int(b.MemoryLimit >> 20), b.DedupCacheMB, b.LeaseCacheMB, b.SegmentCacheMB}; err != nil || got != want {
			t.Errorf("%s: limit and caches %v, %v; want %v", env, got, err, want)
		}
	}
}
