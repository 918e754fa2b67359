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

func FormatCursor(k store.LetterKey) string {
	return fmt.Sprintf("%d_%s", k.FailedAt.UnixMicro(), k.ID)
}

// ParseCursor reads what letterCursor wrote; "" is the zero key.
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

func BadCursor() error {
	return wire.Errorf(wire.InvalidRequest, "cursor is none that a page of this list ended with")
}
