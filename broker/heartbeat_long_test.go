//go:build long

package broker

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/wait"
)

func TestRunningJobsSurviveAFrozenDatabase(t *testing.T) {
	t.Parallel()
	w, server, _ := beside(t, 8, func(s *store.Store) Deps { return Deps{Store: s} })
	w.unordered(`"leaseTime":10`)
	w.pushNumbered("p", 1000)
	running, abandoned := w.job(""), w.job("")

	var redelivered sync.Map
	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	workers.Go(func() { // keeps a claim in flight while the server is frozen
		for range wait.Every(ctx, 50*time.Millisecond) {
			if a, err := w.try("GET", "/api/v1/pop/queue/q?autoAck=true", ""); err == nil && a.status == 200 {
				redelivered.Store(decode[popped](t, a).Messages[0].TransactionID, true)
			}
		}
	})
	server.Freeze()
	<-time.After(12 * time.Second) // the outage outlasts the leases
	server.Thaw()

	testkit.Eventually(t, testkit.Patience, "the database", func() bool { return !w.b.databaseLost() })
	w.wantRenewed(running.LeaseID, 1)
	testkit.Eventually(t, testkit.Patience, "the abandoned job to return", func() bool {
		_, ok := redelivered.Load(abandoned.TransactionID)
		return ok
	})
	if _, ok := redelivered.Load(running.TransactionID); ok {
		t.Error("the running job was delivered again")
	}
}
