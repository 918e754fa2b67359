package client

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestPushesSayWhatMayBeBuffered(t *testing.T) {
	t.Parallel()
	c, s := start(t, func(_ int, r request) answer { return queued(r) })
	for _, c := range []*Client{c.WithoutSpool(), c.WithSpool(), c} {
		if _, err := c.Push(t.Context(), Item{Queue: "q"}); err != nil {
			t.Fatal(err)
		}
	}
	want := []string{"POST /api/v1/push?spool=false", "POST /api/v1/push?spool=true", "POST /api/v1/push?spool=false&spoolUnordered=true"}
	if d := cmp.Diff(want, s.lines()); d != "" {
		t.Error(d)
	}
}
