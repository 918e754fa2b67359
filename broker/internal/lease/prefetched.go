package lease

import "github.com/google/uuid"

// One bit of a lease id says that its job was prefetched, so that any broker can tell without storing it.
const prefetchedByte, prefetchedBit = 10, 0x80

// MarkPrefetched returns a new lease id with that bit set or cleared.
func MarkPrefetched(id uuid.UUID, prefetched bool) uuid.UUID {
	id[prefetchedByte] &^= prefetchedBit
	if prefetched {
		id[prefetchedByte] |= prefetchedBit
	}
	return id
}

// IsPrefetched reports whether a lease was granted for a worker's buffer.
func IsPrefetched(id uuid.UUID) bool { return id[prefetchedByte]&prefetchedBit != 0 }
