//go:build system

package quota

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/redis/go-redis/v9"
	"pgregory.net/rapid"

	"github.com/queengate/queengate/internal/testkit/redistest"
)

// Requests that share a run of the script are decided as if each had one of its own, and leave the same behind.
func TestRequestsOfOneRunAreDecidedOneByOne(t *testing.T) {
	t.Parallel()
	server := redistest.New(t)
	for _, leases := range []bool{false, true} {
		t.Run(fmt.Sprintf("leases %v", leases), func(t *testing.T) {
			w := newFleetWorld(t, server.Options(), leases)
			g := w.limiter(nil, WithMonthStore(newFakeMonthStore()))
			if !g.fleet().connect() { // which loads the scripts
				t.Fatal(g.fleet().pipe.Failure())
			}
			client := redis.NewClient(server.Options())
			t.Cleanup(func() { _ = client.Close() })
			d := &double{t: t, client: client, from: w.prefix, to: "double:" + w.prefix}
			g.fleet().pipe.Client().AddHook(d)
			rapid.Check(t, func(rt *rapid.T) {
				offerTogether(t, rt, g)
				if diff := cmp.Diff(contents(t, client, d.to), contents(t, client, d.from)); diff != "" {
					t.Errorf("they leave behind (-by themselves +together):\n%s", diff)
				}
				// Keys expire in real time, which could happen between the two reads of a later comparison.
				for _, key := range client.Keys(t.Context(), "*{????????-*").Val() {
					client.Del(t.Context(), key)
				}
				if t.Failed() {
					rt.FailNow()
				}
			})
			if d.shared == 0 {
				t.Error("no requests shared a run")
			}
		})
	}
}
