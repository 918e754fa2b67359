package e2e

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

func TestReadyMessagesNeedNoPollSlot(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := shared(t).newCluster(t, `{"max_parked_pops":1}`)
	var idle sync.WaitGroup
	defer idle.Wait()
	ctx, hangUp := context.WithCancel(t.Context())
	defer hangUp()
	idle.Go(func() { _, _ = c.try(ctx, "GET", "/api/v1/pop/queue/a?wait=true&timeout=80000&consumerGroup=g", nil) })
	c.arrives(t, "a", "g")

	for pop, push := range map[string]func(){
		"pop/queue/b?": func() { c.push(t, items("b", "p", "x", 1)) },
		"pop/queue/c?consumerGroup=g&conflation=true&subscriptionMode=all&": func() { c.push(t, items("c", "p", "x", 1)) },
		"ephemeral/pop?queue=e&": func() { c.ephemeral(t, "POST push", ephemeralPush("e", 5), 201, "") },
	} {
		path := "/api/v1/" + pop + "wait=true&timeout=80000"
		r := c.call(t, "GET", path, nil)
		if r.shows(t, 429, `"name":"parked"`); r.header.Get("Retry-After") != "1" {
			t.Errorf("%s: Retry-After is %q, want 1", pop, r.header.Get("Retry-After"))
		}
		push()
		c.call(t, "GET", path, nil).shows(t, 200, `"messages":[{`)
	}
}

func TestProducersGetInBesideWorkers(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := shared(t).newCluster(t, `{"max_req_per_sec":20,"req_burst":8}`)
	var worker sync.WaitGroup
	defer worker.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	const extend = "/api/v1/lease/0198c1f2-0000-7000-8000-000000000000/extend"
	for range 20 { // into debt
		c.call(t, "POST", extend, m{"seconds": 30})
	}
	worker.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			_, _ = c.try(ctx, "POST", extend, m{"seconds": 30})
		}
	})
	for path, body := range map[string]any{
		"/api/v1/push":        items("q", "p", "x", 1),
		"/api/v1/transaction": m{"operations": []m{{"type": "push", "items": items("q", "p", "y", 1)["items"]}}},
		timersPath:            []m{timerIn(time.Hour, "q", "k")},
	} {
		r := c.call(t, "POST", path, body)
		for attempts := 1; r.status == 429 && attempts < 5; attempts++ {
			seconds, _ := strconv.Atoi(r.header.Get("Retry-After"))
			time.Sleep(time.Duration(seconds) * time.Second)
			r = c.call(t, "POST", path, body)
		}
		if r.status >= 300 {
			t.Errorf("%s: got %d %s", path, r.status, r.body)
		}
	}
}
