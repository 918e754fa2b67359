package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// answers returns the status of a GET, 0 when nobody answers.
func answers(t *testing.T, url string) int {
	t.Helper()
	resp, err := http.Get(url)
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode
}

func TestABrokerStartsWithoutItsDatabase(t *testing.T) {
	t.Parallel()
	for rule, migrate := range map[string]bool{"the schema is there": false, "the schema is to be made": true} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			server := pgtest.NewServer(t, nil)
			environ := []string{"QUEENGATE_POSTGRES_DSN=" + server.DSN(), "QUEENGATE_BROKER_TENANCY=off", fmt.Sprint("QUEENGATE_BROKER_MIGRATE=", migrate), "QUEENGATE_BROKER_SPOOL_DIR=" + t.TempDir()}
			if !migrate {
				if got := app(t.Context(), []string{"migrate", "--set", "broker"}, environ, io.Discard, io.Discard); got != 0 {
					t.Fatalf("migrate: status %d", got)
				}
			}
			server.Stop()
			addr, ops := freeAddr(t), freeAddr(t)
			ctx, cancel := context.WithCancel(context.Background())
			out := &watch{seen: make(chan struct{}), want: "the database is unavailable"}
			ended := make(chan int, 1)
			go func() {
				ended <- app(ctx, []string{"broker", "--broker", addr, "--ops", ops}, environ, out, out)
			}()
			t.Cleanup(func() {
				cancel()
				if status := <-ended; status != 0 {
					t.Errorf("got status %d, want 0\n%s", status, out)
				}
			})
			select {
			case <-out.seen:
			case status := <-ended:
				ended <- status
				t.Fatalf("it ended with status %d\n%s", status, out)
			}
			testkit.Eventually(t, time.Minute, "a sign of life", func() bool { return answers(t, "http://"+addr+"/livez") == 200 })
			for _, url := range []string{"http://" + addr + "/readyz", "http://" + addr + "/health", "http://" + ops + "/readyz"} {
				if got := answers(t, url); got != 503 {
					t.Errorf("%s without a database: %d, want 503", url, got)
				}
			}
			push := func(want string) bool {
				t.Helper()
				resp, err := http.Post("http://"+addr+"/api/v1/push", "application/json", strings.NewReader(fmt.Sprintf(`{"items":[{"queue":"q","partition":%q,"payload":1}]}`, time.Now().String())))
				if err != nil {
					t.Fatal(err)
				}
				defer resp.Body.Close()
				text, _ := io.ReadAll(resp.Body)
				if resp.StatusCode != 201 {
					t.Fatalf("a push: got %d %s, want it %s", resp.StatusCode, text, want)
				}
				return strings.Contains(string(text), want)
			}
			if !push("buffered") {
				t.Error("a push without a database was not buffered")
			}
			server.Start()
			testkit.Eventually(t, time.Minute, "readiness", func() bool {
				return answers(t, "http://"+addr+"/readyz") == 200 && answers(t, "http://"+ops+"/readyz") == 200
			})
			testkit.Eventually(t, time.Minute, "what was buffered", func() bool {
				return server.Ask("SELECT count(*)::text FROM queen.log_segments") == "1"
			})
			// The broker spools until its change feed has recovered too.
			testkit.Eventually(t, time.Minute, "a push to be queued", func() bool { return push("queued") })
		})
	}
}

func TestABrokerBringsTheSchemaUpToDateWhenAskedTo(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	addr := freeAddr(t)
	part(t, []string{
		"QUEENGATE_POSTGRES_DSN=" + pgtest.DSN(t), "QUEEN_APPLY_SCHEMA=true", "QUEENGATE_BROKER_TENANCY=off", "QUEEN_STMT_TIMEOUT_MS=20000",
	}, "broker", "--broker", addr)
	resp, err := http.Post("http://"+addr+"/api/v1/push", "application/json", strings.NewReader(`{"items":[{"queue":"q","payload":1}]}`))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if text, err := io.ReadAll(resp.Body); resp.StatusCode != 201 || !strings.Contains(string(text), `"queued"`) {
		t.Errorf("got %d %s, %v, want a message queued", resp.StatusCode, text, err)
	}
}
