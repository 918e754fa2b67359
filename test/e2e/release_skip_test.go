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
		tooOld := string(rel) != stack.LastRelease(t)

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
		} else { // a rollback
			s.Binary = rel.server()
			s.Run(t, "migrate")
		}
		if rel.format() >= 3 && rel.format() < 9 { // earlier gateways do not state their format, and later ones state that of 0.11.0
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
