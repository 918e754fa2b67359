//go:build long

package e2e

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/internal/protocol/lineage"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

// One of the two brokers is of the last release if QUEENGATE_TEST_RELEASES names it.
func TestACopyCannotHarmItsOriginal(t *testing.T) {
	t.Parallel()
	control := pgtest.NewServer(t, nil)
	standby := control.Standby()
	s := stack.New(t, stack.Options{
		Gateways: 1, Brokers: 2, DSN: pgtest.DSN(t, migrations.Broker), Env: []string{"QUEENGATE_BROKER_DRAIN_DELAY=0s"},
		ControlDSN: fmt.Sprintf("host=%s,%s port=%d,%d user=postgres dbname=postgres", control.Host, standby.Host, control.Port, standby.Port),
	})
	gateway, broker := s.Gateways[0], s.Brokers[1]
	if trees := stack.Releases(); len(trees) > 0 {
		s.Brokers[0].Binary = filepath.Join(trees[len(trees)-1], "queengate")
	}
	s.Start(t)
	production, pushed := jsonClient("http://"+gateway.Addr, http.DefaultClient, s.Cells[0].Key), 0
	serveFor := func(d time.Duration) {
		t.Helper()
		for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
			production.Push(t, items("q", "p", uniqueSlug(), 1))
			pushed++
		}
	}
	serveFor(time.Second)

	// The copy has a deletion to carry out, and counts its connections to Redis.
	restored := control.Copy()
	restored.Exec(`UPDATE queengate.clusters SET status = 'deleting'`)
	var outbound atomic.Int64
	outside := httptest.NewUnstartedServer(http.NotFoundHandler())
	outside.Config.ConnState = func(net.Conn, http.ConnState) { outbound.Add(1) }
	outside.Start()
	t.Cleanup(outside.Close)
	second := s.NewGateway(t)
	second.Env = append(second.Env, "QUEENGATE_POSTGRES_CONTROL_DSN="+restored.DSN(), "QUEENGATE_REDIS_URL=redis://"+outside.Listener.Addr().String())
	cmd := s.Command(slices.Concat([]string{"gateway", "--ops", second.Ops}, second.Args)...)
	cmd.Env = append(cmd.Env, second.Env...)
	noError(t, cmd.Start())
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	t.Cleanup(func() { _ = cmd.Process.Kill() }) // it has exited unless the test failed
	ops := jsonClient("http://"+second.Ops, http.DefaultClient, "")
	wantRefused := func() {
		t.Helper()
		testkit.Eventually(t, 30*time.Second, "the copy to be refused", func() bool {
			r, err := ops.Try(t.Context(), "GET", "/healthz", nil)
			return err == nil && strings.Contains(string(r.Body), lineage.Refusal)
		})
	}
	wantRefused()
	testkit.Eventually(t, testkit.Patience, "the broker to count a conflict", func() bool { // the other one may have refused first
		return metric(t, "http://"+broker.Ops+"/metrics", "queengate_broker_control_conflicts_total") > 0
	})
	wantAllRoutesRefused(t, s, broker, second, uuid.MustParse(restored.Ask(`SELECT broker_tenant_uuid::text FROM queengate.clusters`)))

	dump := filepath.Join(t.TempDir(), "dump")
	runPostgres(t, "pg_dump", "-Fc", "-Z0", "-d", control.DSN(), "-f", dump)
	control.Exec("CREATE DATABASE dumped")
	runPostgres(t, "pg_restore", "-d", control.DSN()+" dbname=dumped", dump)
	for dsn, args := range map[string][]string{
		restored.DSN():                   {"reconcile", "--repair"},
		control.DSN() + " dbname=dumped": {"export", "--cluster", "orders", "--file", dump + ".export"},
	} {
		cmd := s.Command(append(args, "--cell-key", s.CellKey())...)
		cmd.Env = append(cmd.Env, "QUEENGATE_POSTGRES_CONTROL_DSN="+dsn)
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), lineage.Refusal) {
			t.Errorf("%s on a copy: %v\n%s", args[0], err, out)
		}
	}

	for _, event := range []func(){
		func() { control.Stop(); serveFor(4 * time.Second); control.Start() },
		func() { broker.Stop(t); serveFor(2 * time.Second); stack.StartServers(t, broker) },
		func() { gateway.Kill(); control.Stop(); control.Start(); stack.StartServers(t, gateway) },
		func() { gateway.Kill(); control.Stop(); stack.StartServers(t, gateway); wantRefused(); control.Start() },
		func() { standby.AwaitReplay(control); control.Stop(); standby.Promote() },
	} {
		event()
		serveFor(3 * time.Second)
		wantRefused()
	}
	s.Run(t, "reconcile", "--cell-key", s.CellKey())
	if got := len(production.Pop(t, "q?batch=1000&autoAck=true").Messages); got != pushed || outbound.Load() != 0 {
		t.Fatalf("production has %d of %d messages, and the copy has used Redis %d times", got, pushed, outbound.Load())
	}

	restored.Exec(`SET session_replication_role = replica; UPDATE queengate.clusters SET status = 'active'; TRUNCATE queengate.wipes`)
	gateway.Kill()
	s.Brokers[0].Stop(t)
	stack.StartServers(t, s.Brokers[0])
	time.Sleep(50 * time.Second) // longer than a broker of 0.11.0 waits for silent gateways
	wantRefused()
	if n := outbound.Load(); n != 0 {
		t.Fatalf("the copy has used Redis %d times while production was down", n)
	}

	takeOver := s.Command("reconcile", "--take-over", "--cell-key", s.CellKey())
	takeOver.Env = append(takeOver.Env, "QUEENGATE_POSTGRES_CONTROL_DSN="+restored.DSN())
	if out, err := takeOver.CombinedOutput(); err != nil {
		t.Fatalf("reconcile --take-over: %v\n%s", err, out)
	}
	testkit.Eventually(t, time.Minute, "the copy to take over", func() bool {
		r, err := ops.Try(t.Context(), "GET", "/readyz", nil)
		return err == nil && r.Status == http.StatusOK && outbound.Load() > 0
	})

	// A running gateway stops when the cell is taken from it.
	restored.Stop()
	s.Run(t, "reconcile", "--take-over", "--cell-key", s.CellKey())
	stack.StartServers(t, gateway)
	serveFor(time.Second)
	restored.Start()
	select {
	case err := <-exited:
		if err == nil {
			t.Error("the copy's gateway exited without an error")
		}
	case <-time.After(time.Minute):
		t.Error("the copy's gateway runs on after production has returned")
	}
}

// wantAllRoutesRefused calls a broker with the tokens that a gateway would use if it had started.
func wantAllRoutesRefused(t *testing.T, s *stack.Stack, broker, gateway *stack.Server, tenant uuid.UUID) {
	claim, err := os.ReadFile(filepath.Join(gateway.Dir, "control.lineage"))
	noError(t, err)
	cellKey, err := datadir.CellKey(s.Dir)
	noError(t, err)
	for _, route := range append(slices.Clone(wire.Routes[:]), *kafkawire.Produce, *kafkawire.Fetch) {
		if route.Access == wire.AccessPublic {
			continue
		}
		token, err := wire.SignCell(cellKey, "local", wire.CellClaims{Tenant: tenant, Access: route.Access, Lineage: string(claim), Expires: time.Now().Add(time.Minute)}, time.Now())
		noError(t, err)
		r := jsonClient("http://"+broker.Addr, http.DefaultClient, token, apitest.Headers(wire.HeaderTenant, tenant.String())).Do(t, route.Method, route.Pattern, nil)
		if r.Status != http.StatusUnauthorized || !strings.Contains(string(r.Body), lineage.Refusal) {
			t.Errorf("%s %s: %d %s", route.Method, route.Pattern, r.Status, r.Body)
		}
	}
}
