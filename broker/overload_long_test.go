//go:build long

package broker

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func TestSlowCommitsRefuseNoPush(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t, migrations.Broker)
	w := serveFrom(t, pool, delayedPushes{store.New(pool), 1200 * time.Millisecond}, nil)
	var pushes sync.WaitGroup
	for i := range 300 {
		pushes.Go(func() {
			if a, err := w.try("POST", "/api/v1/push", items(item("q", "a", fmt.Sprint(i)))); err != nil || a.status != 201 {
				t.Errorf("push %d: %d %s, %v", i, a.status, a.body, err)
			}
		})
		time.Sleep(50 * time.Millisecond)
	}
	pushes.Wait()
}
