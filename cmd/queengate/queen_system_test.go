//go:build system

package main

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

// TestSwitchingFromQueen follows the manual's procedure, and plays the applications between its steps.
func TestSwitchingFromQueen(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/operations/switching-from-queen.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?s)```(?:ini|sh)\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	if len(blocks) != 4 {
		t.Fatalf("the page has %d blocks, want one for each of its 4 steps", len(blocks))
	}
	settings, copyOptions, showBacklog, listGroups := blocks[0][1], blocks[1][1], blocks[2][1], blocks[3][1]

	queenDatabase, _ := databaseWith(t, queenBrokerTables+`INSERT INTO queen.queues VALUES (gen_random_uuid(), 'mail', 'mail', NULL, 45, false)`)
	queenAddr := freeAddr(t)
	part(t, []string{"QUEENGATE_POSTGRES_DSN=" + pgtest.DSN(t, migrations.Broker), "QUEENGATE_BROKER_TENANCY=off"}, "broker", "--broker", queenAddr)

	db, port := pgtest.New(t).Config().ConnConfig, strconv.Itoa(testkit.FreePort(t))
	settings = strings.NewReplacer("=queengate", "="+db.Database, "6633", port, "/var/lib/queengate", t.TempDir()).Replace(settings)
	part(t, append(strings.Fields(settings),
		"PG_HOST="+db.Host, fmt.Sprint("PG_PORT=", db.Port), "PG_USER="+db.User, "PG_PASSWORD="+db.Password), "broker")

	run := func(script string, wants ...string) {
		t.Helper()
		const applications = `
			produce() { curl -fsS "$1/api/v1/push" -d '{"items": [{"queue": "mail", "payload": "hello"}]}'; }
			consume() { curl -fsS "$1/api/v1/pop/queue/mail?consumerGroup=senders&autoAck=true&wait=$2"; }
		`
		bash := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", applications+script)
		bash.Env = append(os.Environ(), "QUEEN_URL=http://"+queenAddr, "QUEEN_KEY=", "QUEEN_DATABASE="+queenDatabase, "URL=http://127.0.0.1:"+port, "KEY=")
		out, err := bash.CombinedOutput()
		for _, want := range wants {
			if err != nil || !strings.Contains(string(out), want) {
				t.Fatalf("%s\nwant %s, got error %v and:\n%s", script, want, err, out)
			}
		}
	}
	run(copyOptions, `"configured":true`, `"namespace":"mail"`, `"leaseTime":45`, `"dlqAfterMaxRetries":false`)
	run("consume $QUEEN_URL false; produce $QUEEN_URL;"+showBacklog, "mail: 1 pending")
	run("consume $QUEEN_URL true;"+showBacklog, "mail: 0 pending")
	run("consume $URL false;"+listGroups, "senders reads mail")
	run("produce $URL; consume $URL true", `"data":"hello"`)
}
