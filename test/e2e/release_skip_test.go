//go:build compat

package e2e

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/migrations"
)

// awaitRefusal starts a release's server, and kills it once it has logged that it is too old.
func awaitRefusal(t *testing.T, server *stack.Server) {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	noError(t, err)
	defer log.Close()
	cmd := exec.Command(server.Binary, slices.Concat([]string{server.Command, "--ops", server.Ops}, server.Args)...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(launch.Environ(), server.Env...), log, log
	noError(t, cmd.Start())
	defer func() {
		_ = cmd.Process.Kill() // it may have ended
		_ = cmd.Wait()         // it fails either way
	}()
	testkit.Eventually(t, testkit.Patience, "the "+server.Command+" to log that it is too old", func() bool {
		text, err := os.ReadFile(log.Name())
		noError(t, err)
		return strings.Contains(string(text), migrations.ErrTooOld.Error())
	})
}

// This follows the manual's section "From an older release" with separate processes, and makes each mistake on the way.
func TestReleasesUpgradeByStopMigrateAndStart(t *testing.T) {
	forReleases(t, 1, func(t *testing.T, rel release) {
		env := []string{"QUEENGATE_BROKER_DRAIN_DELAY=0s"}
		s := stack.Start(t, stack.Options{Binary: rel.server(), Gateways: 1, DSN: pgtest.DSN(t), Env: env})
		gateway, broker := s.Gateways[0], s.Brokers[0]
		api := jsonClient("http://"+gateway.Addr, http.DefaultClient, s.Cells[0].Key)
		api.Push(t, items("q", "p", "before", 2))
		api.Pop(t, "q?wait=true&batch=1&autoAck=true")
		migrate := func(binary string) string {
			s.Binary = binary
			out, _ := s.Command("migrate").CombinedOutput() // the output has the error
			return string(out)
		}
		wantText := func(step, got string, want error) {
			t.Helper()
			if !strings.Contains(got, want.Error()) {
				t.Fatalf("%s printed %q, want %q", step, got, want)
			}
		}
		// 0.9.0 has the same routines as 0.10.0, and a database does not tell them apart.
		tooOld := rel.format() < 9

		if tooOld {
			wantText("a migration beside its servers", migrate(stack.Binary(t)), migrations.ErrServersRunning)
		}
		api.Push(t, items("q", "p", "refused", 1))
		gateway.Stop(t)
		broker.Stop(t)
		s.Binary = stack.Binary(t)
		s.Run(t, "migrate")

		if tooOld {
			wantText("its migration", migrate(rel.server()), migrations.ErrTooOld)
			awaitRefusal(t, broker)
		}
		if tooOld && rel.format() >= 3 { // earlier gateways do not state their format
			awaitRefusal(t, gateway)
		}

		gateway.Binary, broker.Binary = stack.Binary(t), stack.Binary(t)
		s.Start(t)
		api.Push(t, items("q", "p", "after", 1))
		for _, want := range []string{"before-1", "refused-0", "after-0"} {
			got := api.Pop(t, "q?wait=true&batch=1&autoAck=true").Messages
			if len(got) != 1 || got[0].TransactionID != want {
				t.Fatalf("got %+v, want %s", got, want)
			}
		}
	})
}

// A database that 0.10.0 may still use cannot refuse older brokers. One that starts on it by mistake must lose no accepted message.
func TestReleasedBrokersDamageNothingOnTodaysSchema(t *testing.T) {
	forReleases(t, 1, func(t *testing.T, rel release) {
		db, addr := pgtest.New(t, migrations.Broker), testkit.FreeAddr(t)
		env := []string{
			"QUEENGATE_POSTGRES_DSN=" + db.Config().ConnString(), "QUEENGATE_POSTGRES_BROKER_POOL=8", "QUEENGATE_BROKER_TENANCY=false",
			"QUEENGATE_BROKER_SPOOL_DIR=" + testkit.ScratchDir(t), "QUEENGATE_BROKER_DRAIN_DELAY=0s", "QUEENGATE_LOG_LEVEL=debug",
		}
		startBroker := func(binary string) *stack.Server {
			broker := &stack.Server{Binary: binary, Command: "broker", Ops: testkit.FreeAddr(t), Env: env, Args: []string{"--broker", addr}}
			stack.StartServers(t, broker)
			return broker
		}
		call := func(method, path, body string) reply {
			return plainRequest(t, method, "http://"+addr+"/api/v1"+path, "", body)
		}
		push := func(payload string) reply {
			return call("POST", "/push", `{"items":[{"queue":"q","payload":"`+payload+`"}]}`)
		}
		today := startBroker(stack.Binary(t))
		push("stored").shows(t, 201, `"queued"`)
		call("POST", "/system/maintenance", `{"enabled":true}`).shows(t, 200)
		push("spooled").shows(t, 201, `"buffered"`)
		today.Stop(t)
		_, err := db.Exec(t.Context(), "DELETE FROM queen.system_state WHERE key = $1", store.StateMaintenance)
		noError(t, err)

		old := startBroker(rel.server())
		refusals := 1
		if rel.format() == 1 { // it gives up on a message after five attempts
			refusals = 6
		}
		testkit.Eventually(t, testkit.Patience, "the release to store its spool, or to say that it is too old", func() bool {
			segments, err := db.Exec(t.Context(), "SELECT FROM queen.log_segments")
			noError(t, err)
			return segments.RowsAffected() == 2 || strings.Count(old.Output(), migrations.ErrTooOld.Error()) >= refusals
		})
		accepted := []string{"stored", "spooled"}
		if r := push("late"); r.status == 201 && !strings.Contains(string(r.body), `"error"`) {
			accepted = append(accepted, "late")
		}
		old.Stop(t)

		startBroker(stack.Binary(t))
		for _, payload := range accepted {
			call("GET", "/pop/queue/q?wait=true&timeout=50000&batch=1&autoAck=true", "").shows(t, 200, payload)
		}
	})
}
