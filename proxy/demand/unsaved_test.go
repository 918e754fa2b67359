package demand

import (
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit/pgtest"
)

func TestTheClusterWithTheMostUnsavedRowsLosesItsOldest(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	pool.Close()
	r, quiet, busy := NewRecorder(pool), uuid.New(), uuid.New()
	r.unsaved = []row{{cluster: quiet}}
	for hour := range int64(maxUnsavedRows + 9) {
		r.unsaved = append(r.unsaved, row{cluster: busy, hour: hour})
	}
	if err := r.Flush(t.Context(), time.Now()); err == nil {
		t.Fatal("a closed pool saved the rows")
	}
	if rows := r.unsaved; len(rows) != maxUnsavedRows || rows[0].cluster != quiet || rows[1].hour != 10 {
		t.Errorf("%d rows remain, starting with %v; want the quiet cluster's and then hour 10", len(rows), rows[:2])
	}
}
