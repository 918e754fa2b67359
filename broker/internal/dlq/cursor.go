package dlq

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// Cursors of pages name the last row of a page; callers send them back as they are.

// FormatCursor returns the cursor of a page that ends with k.
func FormatCursor(k store.LetterKey) string {
	return fmt.Sprintf("%d_%s", k.FailedAt.UnixMicro(), k.ID)
}

// ParseCursor reverses FormatCursor. An empty string is the zero key.
func ParseCursor(s string) (store.LetterKey, error) {
	if s == "" {
		return store.LetterKey{}, nil
	}
	stamp, id, ok := CutCursor(s)
	if !ok {
		return store.LetterKey{}, BadCursor()
	}
	return store.LetterKey{FailedAt: stamp, ID: id}, nil
}

// CutCursor parses the timestamp and UUID that every cursor starts with.
func CutCursor(s string) (time.Time, uuid.UUID, bool) {
	stamp, id, ok := strings.Cut(s, "_")
	micros, err := strconv.ParseInt(stamp, 10, 64)
	uid, err2 := uuid.Parse(id)
	const year9999 = 253402300799 * 1_000_000
	if !ok || err != nil || err2 != nil || len(id) != 36 || micros < 0 || micros > year9999 {
		return time.Time{}, uuid.Nil, false
	}
	return time.UnixMicro(micros).UTC(), uid, true
}

// BadCursor returns the error for a malformed cursor.
func BadCursor() error {
	return wire.Errorf(wire.InvalidRequest, "invalid cursor: use the nextCursor value of the previous page")
}
