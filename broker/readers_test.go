package broker

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestDepthWithoutAGroupFollowsTheReaders(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, nil)
	shows := func(path, want string) {
		t.Helper()
		if got := w.do("GET", "/api/v1/"+path, "").want(t, 200).body; !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
	}
	for queue, poll := range map[string]string{"a": "/queue/a?", "b": "/queue/b/partition/other?", "ns.c": "?namespace=ns&"} {
		w.do("GET", "/api/v1/pop"+poll+"wait=false", "").want(t, 204)
		w.one(queue, "first")
		w.one(queue, "second")
		w.pop(queue + "?batch=1&autoAck=true&subscriptionMode=all&consumerGroup=audit")
		shows("resources/queues/"+queue+"/depth", `"group":"__QUEUE_MODE__","pending":2,`)
		shows("messages?queue="+queue, `"queueStatus":"pending"`)
		if queue != "ns.c" { // there, the broker may still be registering the namespace's new queue
			w.do("DELETE", "/api/v1/consumer-groups/__QUEUE_MODE__/queues/"+queue, "").want(t, 200)
			shows("resources/queues/"+queue+"/depth", `"group":"","pending":1,`)
		}
	}
}

func TestDepthWithoutAGroupIsThatOfTheSlowest(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.many("q", "p", 4)
	w.pop("q?batch=2&subscriptionMode=all&consumerGroup=a")
	w.pop("q?batch=2&subscriptionMode=all&consumerGroup=b")
	w.wantInBody("/resources/queues/q/depth", `"group":"","pending":4,"processing":2,"ready":2,`)
	w.wantInBody("/resources/queues/q", `"processing":4`) // Queen's totals add up the groups' leases
}
