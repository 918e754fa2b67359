package store

import "github.com/queengate/queengate/internal/pg"

// BadText reports that PostgreSQL rejected a text argument itself, so that sending it again cannot succeed.
func BadText(err error) bool {
	// Not all of class 22: an exhausted sequence, for one, is in it.
	switch pg.State(err) {
	case "22001", "22021", "22P05": // too long, invalid byte sequence, untranslatable character
		return true
	}
	return false
}
