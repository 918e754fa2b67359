//go:build long

package main

import (
	"net/http"
	"testing"

	"github.com/queengate/queengate/internal/protocol/dbfault"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

// fillDisk makes new messages and tables fail as on a full disk. Other writes still work.
const fillDisk = `CREATE SCHEMA full_disk;
	CREATE FUNCTION full_disk.row() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE disk_full; END $$;
	CREATE FUNCTION full_disk.ddl() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE disk_full; END $$;
	CREATE TRIGGER full_disk BEFORE INSERT ON queen.log_segments EXECUTE FUNCTION full_disk.row();
	CREATE EVENT TRIGGER full_disk ON ddl_command_start WHEN TAG IN ('CREATE TABLE AS') EXECUTE FUNCTION full_disk.ddl()`

func TestDatabaseFaultsAreNamedEverywhereAndEnd(t *testing.T) {
	t.Parallel()
	server := pgtest.NewServer(t, nil)
	s := stack.Start(t, stack.Options{DSN: server.DSN(), ControlDSN: pgtest.DSN(t)})
	creds := s.Up.Credentials
	operator, tenant := offlineCLI(t), offlineCLI(t)
	operator.ok("context", "import", s.Dir)
	tenant.ok("context", "set", "local", "--url", creds.GatewayURL, "--key", creds.APIKey)
	api := apitest.Client{URL: creds.GatewayURL, HTTP: http.DefaultClient, Options: []apitest.Option{apitest.Headers("Authorization", "Bearer "+creds.APIKey)}}
	ops := apitest.Client{URL: creds.OpsURL, HTTP: http.DefaultClient}
	const push = `{"items":[{"queue":"q","payload":1}]}`
	// await keeps pushing, so every state begins and ends under load.
	await := func(c apitest.Client, method, path string, body any, status int, want string) {
		t.Helper()
		testkit.Eventually(t, testkit.Patience, path+" to say "+want, func() bool {
			api.Push(t, push)
			api.Do(t, "GET", "/api/v1/pop/queue/idle?wait=true&timeout=100", nil)
			r := c.Do(t, method, path, body)
			return r.Status == status && contains(string(r.Body)+"reason="+r.Header.Get(wire.HeaderDegradedReason)+";", want)
		})
	}
	const poll = "/api/v1/pop/queue/idle?wait=true&timeout=200"
	readOnly := func(value string) func() { return func() { server.Set("default_transaction_read_only", value) } }
	for _, c := range []struct {
		fault      dbfault.Fault
		begin, end func()
	}{
		{dbfault.DiskFull, func() { server.Exec(fillDisk) }, func() { server.Exec("DROP SCHEMA full_disk CASCADE") }},
		{dbfault.ReadOnly, readOnly("on"), readOnly("off")},
		{dbfault.Unavailable, server.Stop, server.Start},
	} {
		phrase := string(c.fault)
		c.begin()
		await(ops, "GET", "/healthz", nil, 200, `"database":{"status":"degraded","fact":"`+phrase)
		await(ops, "GET", "/healthz", nil, 200, "("+phrase+")")
		await(ops, "GET", "/readyz", nil, 200, `{"status":"degraded","version"`)
		await(ops, "GET", "/metrics", nil, 200, `queengate_broker_database_fault{cause="`+dbfault.Labels[c.fault]+`"} 1`)
		await(api, "GET", poll, nil, 204, "reason="+phrase+";")
		await(api, "POST", "/api/v1/push?spool=false", push, 503, phrase)
		if c.fault == dbfault.DiskFull {
			await(api, "GET", "/api/console/maintenance", nil, 200, phrase)
		}
		operator.fails("database_down: "+phrase, "status")
		tenant.fails(phrase, "status")

		c.end()
		await(api, "POST", "/api/v1/push", push, 201, `"queued"`)
		await(ops, "GET", "/healthz", nil, 200, `{"status":"ok","version"`)
		await(api, "GET", poll, nil, 204, "reason=;")
		operator.ok("status")
	}
}

func TestStatusEndsWhileTheControlDatabaseHangs(t *testing.T) {
	t.Parallel()
	server := pgtest.NewServer(t, nil)
	s := stack.Start(t, stack.Options{DSN: server.DSN()})
	operator := offlineCLI(t)
	operator.ok("context", "import", s.Dir)
	server.Freeze()
	defer server.Thaw()
	operator.fails("check the gateway and its control database", "status")
}
