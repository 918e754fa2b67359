package ephemeral

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/wire"
)

func TestAtTheLimitTheLongestIdleGroupGivesWay(t *testing.T) {
	withFixture(t, wire.EphemeralOptions{LeaseSeconds: 3600}, func(f *fixture) {
		f.push("p", "a")
		f.want(f.pop("working", 1), "a")
		f.want(f.pop("acking", 1), "a")
		for i := range maxGroups - 4 {
			f.pop(fmt.Sprint("dead", i), 1)
			f.settle(fmt.Sprint("dead", i), "a", i == 0)
			time.Sleep(time.Millisecond)
		}
		q := f.queues["q"]
		f.pop("auto", 1)
		f.pop("waiting", 1)
		f.settle("waiting", "a", false)
		f.want(f.pop("early", 1), "ephemeral_quota_exceeded")

		time.Sleep(6 * time.Minute)
		q.group("waiting").waiters[""] = []*poll{{}}
		f.pop("auto", 1)
		f.settle("acking", "a", false)
		f.want(f.pop("new0", 1), "a")
		f.want(fmt.Sprint(q.group("dead0") == nil, q.group("dead1") == nil, q.group("dead2") == nil), "false true false") // dead0 has a retry
		for i := 1; i < maxGroups-4; i++ {
			f.want(f.pop(fmt.Sprint("new", i), 1), "a")
		}
		f.want(f.pop("late", 1), "ephemeral_quota_exceeded")

		// The message is freed exactly when the last of today's groups finishes it.
		for i := range maxGroups - 4 {
			f.want(f.settle(fmt.Sprint("new", i), "a", false), "acked")
		}
		f.want(q.length, "1")
		f.want(f.settle("working", "a", false), "acked")
		f.want(q.length, "0")
	})
}

func TestAnIdleGroupGivesWayToThePlansMemoryLimit(t *testing.T) {
	withFixture(t, wire.EphemeralOptions{}, func(f *fixture) {
		f.grants.EphemeralBytes = new(int64(10_000))
		f.push("p", strings.Repeat("m ", 10_000))
		for i := 0; f.pop(fmt.Sprint("dead", i), 1) == "m"; i++ {
		}
		f.want(len(f.queues["q"].groups), "5")
		time.Sleep(6 * time.Minute)
		f.want(f.pop("new", 1), "m")
		f.want(len(f.queues["q"].groups), "5")
	})
}

func TestANewGroupDisplacesOneGroupAndPrefersOneWithoutABacklog(t *testing.T) {
	withFixture(t, wire.EphemeralOptions{}, func(f *fixture) {
		for i := range 4 {
			f.pop(fmt.Sprint("behind", i), 1)
		}
		time.Sleep(time.Second)
		f.push("p", strings.Repeat("m ", 10_000))
		f.pop("auto", 10_000)
		time.Sleep(6 * time.Minute)
		f.grants.EphemeralBytes = new(int64(1)) // a downgrade, which no removal can satisfy
		f.want(f.pop("new", 1), "m")
		f.want(fmt.Sprint(len(f.queues["q"].groups), f.queues["q"].group("auto") == nil), "5 true")
		f.want(f.pop("behind0", 1), "m")
	})
}
