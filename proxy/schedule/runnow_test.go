package schedule

import (
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
)

func TestOnlyRunsWithTheSameRecentKeyShareAnID(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	c := w.addCluster("acme", "eu", 0)
	w.put(c, "report", "0 0 * * *")
	idOf := func(key uuid.UUID) string {
		t.Helper()
		run, err := w.Service.RunNow(w, c, "report", key)
		if err != nil {
			t.Fatal(err)
		}
		return run.TransactionID
	}
	key := uuid.Must(uuid.NewV7())
	sameMillisecond := key
	sameMillisecond[13]++
	first, repeated := idOf(key), idOf(key)
	if other := idOf(sameMillisecond); first != repeated || first == other {
		t.Errorf("one key gives %s and %s, and another %s", first, repeated, other)
	}
	for _, key := range []uuid.UUID{key, uuid.Nil, uuid.MustParse("ffffffff-ffff-7fff-bfff-ffffffffffff")} {
		id := idOf(key)
		at, err := time.Parse(time.RFC3339, strings.TrimPrefix(id, "schedule:report:"))
		if err != nil || time.Since(at).Abs() > time.Hour {
			t.Errorf("the key %s gives the id %s, whose time is not that of the run", key, id)
		}
	}
}
