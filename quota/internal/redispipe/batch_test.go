package redispipe

import (
	"slices"
	"testing"

	"github.com/redis/go-redis/v9"
)

// Decisions of a cluster that wait at once are one run, up to its bound, and nothing of the cluster changes places.
func TestWaitingCallsShareOneRoundTrip(t *testing.T) {
	t.Parallel()
	of := func(s *redis.Script, cluster string, args int) *Call {
		return &Call{Script: s, Keys: []string{"qg:1:{" + cluster + "}:p"}, Args: make([]any, args)}
	}
	plain := func(cluster string) *Call { return of(Decide, cluster, FixedArgs) }
	named := func(cluster string) *Call { return of(Decide, cluster, FixedArgs+2) }
	other := func(cluster string) *Call { return of(Month, cluster, FixedArgs) }
	for _, test := range []struct {
		name  string
		calls []*Call
		runs  [][]int
	}{
		{"one", []*Call{plain("a")}, [][]int{{0}}},
		{"of one cluster", []*Call{plain("a"), plain("a"), plain("a")}, [][]int{{0, 1, 2}}},
		{"of two", []*Call{plain("a"), plain("b"), plain("a"), plain("b")}, [][]int{{0, 2}, {1, 3}}},
		{"with names", []*Call{plain("a"), named("a"), plain("a"), plain("a")}, [][]int{{0}, {1}, {2, 3}}},
		{"around another call", []*Call{plain("a"), other("a"), plain("b"), plain("a")}, [][]int{{0}, {1}, {2}, {3}}},
		{"too many", slices.Repeat([]*Call{plain("a")}, MaxBatch+1), [][]int{make([]int, MaxBatch), {0}}},
	} {
		t.Run(test.name, func(t *testing.T) {
			runs := batchesOf(test.calls)
			if len(runs) != len(test.runs) {
				t.Fatalf("%d runs, want %d", len(runs), len(test.runs))
			}
			for i, r := range runs {
				if len(r) != len(test.runs[i]) {
					t.Fatalf("run %d has %d calls, want %d", i, len(r), len(test.runs[i]))
				}
				for k, x := range r {
					if want := test.calls[test.runs[i][k]]; x != want {
						t.Errorf("call %d of run %d is another", k, i)
					}
				}
			}
		})
	}
}
