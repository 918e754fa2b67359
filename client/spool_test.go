package client

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestWithoutSpoolAsksForNoBuffering(t *testing.T) {
	t.Parallel()
	c, s := start(t, func(_ int, r request) answer { return queued(r) })
	for _, c := range []*Client{c.WithoutSpool(), c} {
		if _, err := c.Push(t.Context(), Item{Queue: "q"}); err != nil {
			t.Fatal(err)
		}
	}
	if d := cmp.Diff([]string{"POST /api/v1/push?spool=false", "POST /api/v1/push"}, s.lines()); d != "" {
		t.Error(d)
	}
}
