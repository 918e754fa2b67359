//go:build compat

package e2e

import (
	"fmt"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestReleasedBrokerWorksThroughAKilledMigration(t *testing.T) {
	rel := lastRelease(t)
	dsn, addr, binary := pgtest.DSN(t), testkit.FreeAddr(t), stack.Binary(t)
	env := []string{"QUEENGATE_POSTGRES_DSN=" + dsn, "QUEENGATE_POSTGRES_BROKER_POOL=8", "QUEENGATE_BROKER_TENANCY=false"}
	commandOutput(t, "env", env[0], rel.server(), "migrate", "--set", "broker")
	startBroker := func() *stack.Server {
		p := &stack.Server{Binary: rel.server(), Command: "broker", Ops: testkit.FreeAddr(t), Env: env, Args: []string{"--broker", addr}}
		stack.StartServers(t, p)
		t.Cleanup(p.Kill)
		return p
	}
	call := func(method, path, body string) reply {
		return plainRequest(t, method, "http://"+addr+"/api/v1"+path, "", body)
	}
	partition := 0
	work := func() {
		partition++
		for _, q := range []string{"ordered", "unordered"} {
			call("POST", "/push", fmt.Sprintf(`{"items":[{"queue":%q,"partition":"%d","payload":"job"}]}`, q, partition)).shows(t, 201, "queued")
			r := call("GET", fmt.Sprintf("/pop/queue/%s/partition/%d?wait=true&timeout=50000", q, partition), "")
			r.shows(t, 200, "job")
			for _, job := range decode[apitest.Popped](t, r.body).Messages {
				call("POST", "/ack", fmt.Sprintf(`{"transactionId":%q,"partitionId":%q,"status":"completed"}`, job.TransactionID, job.PartitionID)).shows(t, 200, `"success":true`)
			}
		}
	}
	conn, err := pgx.Connect(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	rows := func(sql string) int64 {
		tag, err := conn.Exec(t.Context(), sql)
		if err != nil {
			t.Error(err)
		}
		return tag.RowsAffected()
	}
	// migrate runs a migration under load, and kills it once the query finds a row.
	migrate := func(killAt string) error {
		cmd, done := exec.CommandContext(t.Context(), binary, "migrate", "--set", "broker"), make(chan error, 1)
		cmd.Env, cmd.Stderr = env, t.Output()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		go func() { done <- cmd.Wait() }()
		var watcher sync.WaitGroup // the load itself may wait for the migration's locks
		watcher.Go(func() {
			for tick := time.Tick(20 * time.Millisecond); len(done) == 0 && !t.Failed() && rows(killAt) == 0; {
				<-tick
			}
			_ = cmd.Process.Kill() // it may have ended
		})
		for len(done) == 0 {
			work()
		}
		watcher.Wait()
		return <-done
	}

	broker := startBroker()
	call("POST", "/configure", `{"queue":"unordered","options":{"unordered":true}}`).shows(t, 200)
	// The locks stop it before it records its first numbered migration, and after the last routine.
	for _, table := range []string{"queengate_broker_version", "queengate_routines"} {
		rows("BEGIN; LOCK " + table + " IN SHARE MODE")
		t.Log("migrate:", migrate("SELECT FROM pg_locks WHERE NOT granted AND relation = '"+table+"'::regclass"))
		rows("ROLLBACK")
		work()
		broker.Kill()
		broker = startBroker()
		work()
	}
	if err := migrate("SELECT WHERE false"); err != nil {
		t.Fatal(err)
	}
	work()
	t.Log(2*partition, "jobs")
}
