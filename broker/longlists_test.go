//go:build system

package broker

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestListsThatDoNotFitInMemoryArriveWhole(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	const partitions = 4000 // with their long names, more than 1 MiB in each list
	items := make([]string, partitions)
	for i := range items {
		items[i] = fmt.Sprintf(`{"queue":"q","partition":"name-%0240d","payload":1}`, i)
	}
	for some := range slices.Chunk(items, 1000) {
		w.push(`{"items":[` + strings.Join(some, ",") + `]}`)
	}
	w.one("second", "a") // the group's detail has a list per queue
	for _, queue := range []string{"q", "second"} {
		w.pop(queue + "/partition/absent?consumerGroup=g&subscriptionMode=all")
	}
	for _, path := range []string{
		"resources/queues/q", "status/queues/q", "resources/queues/q/depth?group=g", "resources/partitions?limit=1000000",
		"consumer-groups/g", "consumer-groups/lagging?minLagSeconds=0",
	} {
		body := w.do("GET", "/api/v1/"+path, "").want(t, 200).body
		want := partitions
		if strings.HasPrefix(path, "resources/partitions") {
			want *= 2 // as name and as partition
		}
		if n := strings.Count(body, `"name-0`); n != want || len(body) < 1<<20 || !json.Valid([]byte(body)) {
			t.Errorf("%s lists %d partitions in %d bytes: %.200s", path, n, len(body), body)
		}
	}
	testkit.Eventually(t, testkit.Patience, "the budget is released", func() bool { return w.responseBytesHeld() == 0 })
}
