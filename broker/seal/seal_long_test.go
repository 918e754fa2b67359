//go:build long && !race

package seal

import (
	"testing"
)

// With 24 random bytes a repeat among a million would be a broken generator, and the end of all secrecy.
func TestNoncesDoNotRepeat(t *testing.T) {
	t.Parallel()
	const n = 1_000_000
	ring := NewRing(key(t, 1))
	seen := make(map[[openLen - headLen]byte]struct{}, n)
	var dst []byte
	for range n {
		dst, _ = ring.Seal(dst[:0], &home, "a", nil)
		seen[[openLen - headLen]byte(dst[headLen:openLen])] = struct{}{}
	}
	if len(seen) != n {
		t.Errorf("%d nonces for %d messages", len(seen), n)
	}
}
