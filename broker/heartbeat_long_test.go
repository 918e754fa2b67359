//go:build long

package broker

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/protocol/dbfault"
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

func TestRunningJobsSurviveAStalledStandby(t *testing.T) {
	t.Parallel()
	w, server, _ := beside(t, 8, func(s *store.Store) Deps { return Deps{Store: s} })
	w.unordered(`"leaseTime":8`)
	w.pushNumbered("p", 1)
	running := w.job("")
	other := serve(t, (&failover{t: t}).open(server.DSN()), nil) // it cannot detect the stall, and must not end the lease

	server.StallCommits()
	defer server.ResumeCommits()
	renew := func(w *world) answer {
		return w.do("POST", "/api/v1/lease/"+running.LeaseID+"/extend", `{"seconds":8}`).want(t, 503)
	}
	if a := renew(w); !strings.Contains(a.body, "database_unavailable") {
		t.Errorf("the renewal in flight: %s", a.body)
	}
	testkit.Eventually(t, testkit.Patience, "the cause", func() bool {
		problem, inService := w.b.DatabaseProblem()
		return problem == string(dbfault.StandbyStalled) && inService
	})
	w.buffered(items(item("later", "p", "1")))
	// Cancelling the heartbeat lets the other broker write one, while the renewal still locks its cursor.
	server.Exec("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE '%write_heartbeat%'")
	if a := renew(other); !strings.Contains(a.body, "database_unavailable") {
		t.Errorf("a renewal at the other broker: %s", a.body)
	}

	server.ResumeCommits()
	testkit.Eventually(t, testkit.Patience, "the database", func() bool { problem, _ := w.b.DatabaseProblem(); return problem == "" })
	other.do("GET", "/api/v1/pop/queue/q", "").want(t, 204)
	w.wantRenewed(running.LeaseID, 1)
	w.drained()
}
