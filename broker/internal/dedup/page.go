package dedup

import (
	"time"
)

// Page limits one call of Store.Sidecar.
type Page struct {
	Offsets     int64         // read the rows that start within this many offsets
	ExactWindow bool          // read nothing from before the window
	SkipOrdered time.Duration // if positive, older rows without an Unordered key come without their hashes
	SkipIndexed int64         // if positive and more offsets remain, a run of the index comes as one row without hashes
	Lookup      *Lookup       // if set, search the index instead of reading rows

	Remaining int64 // set by the store: the partition's offsets after the returned watermark
	Indexed   bool  // set by the store: SkipIndexed has applied
}
