package testkit

import (
	"os"
	"testing"
	"time"
)

func useEmptyCache(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", "")
	t.Setenv("HOME", t.TempDir())
}

func TestAReservationLastsUntilItsTestEnds(t *testing.T) {
	useEmptyCache(t)
	t.Run("holder", func(t *testing.T) {
		if first, again, other := TryReserve(t, "cores", 0), TryReserve(t, "cores", 0), TryReserve(t, "cores", 1); !first || again || !other {
			t.Errorf("reserved: first %v, again %v, another %v", first, again, other)
		}
	})
	if !TryReserve(t, "cores", 0) {
		t.Error("the reservation outlived its test")
	}
}

func TestTheCacheRemovesOnlyUnusedEntries(t *testing.T) {
	useEmptyCache(t)
	entry := func(key string) (path string) {
		if err := WithCache("kind", key, func(dir string) error { path = dir; return nil }); err != nil {
			t.Fatal(err)
		}
		return path
	}
	recent, unused, usedAgain := entry("recent"), entry("unused"), entry("used again")
	past := time.Now().Add(-2 * cacheLifetime)
	for _, dir := range []string{unused, usedAgain} {
		if err := os.Chtimes(dir, past, past); err != nil {
			t.Fatal(err)
		}
	}
	entry("used again")
	for dir, kept := range map[string]bool{recent: true, unused: false, usedAgain: true} {
		if _, err := os.Stat(dir); (err == nil) != kept {
			t.Errorf("%s: %v, want kept = %v", dir, err, kept)
		}
	}
}
