//go:build system

package deploy

import (
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// TestTheChartsNotesWork runs the commands of the notes and uses their addresses on a real gateway.
func TestTheChartsNotesWork(t *testing.T) {
	t.Parallel()
	notes, dsn, dir, addrs := renderNotes(t, ""), pgtest.DSN(t), samples(t), freeAddrs(t, 4)
	if _, err := run([]string{"QUEENGATE_POSTGRES_DSN=" + dsn}, "migrate"); err != nil {
		t.Fatal(err)
	}
	start(t, []string{
		"QUEENGATE_POSTGRES_DSN=" + dsn, "QUEENGATE_BROKER_ADDR=" + addrs[0], "QUEENGATE_MESH_ADDR=off", "QUEENGATE_BROKER_DRAIN_DELAY=0s",
		"QUEENGATE_BROKER_CELL_KEYS=" + filepath.Join(dir, "QUEENGATE_BROKER_CELL_KEYS"), "QUEENGATE_BROKER_SPOOL_DIR=" + t.TempDir(),
	}, "broker", addrs[1])
	env := []string{
		"QUEENGATE_GATEWAY_SHARED_HOSTS=" + chartGateway(t, "").env()["QUEENGATE_GATEWAY_SHARED_HOSTS"],
		"QUEENGATE_POSTGRES_CONTROL_DSN=" + dsn, "QUEENGATE_HTTP=" + addrs[2], "QUEENGATE_GATEWAY_BROKERS=local=http://" + addrs[0],
		"QUEENGATE_GATEWAY_CELL_KEY_FILE=" + filepath.Join(dir, "QUEENGATE_GATEWAY_CELL_KEY_FILE"), "QUEENGATE_GATEWAY_DRAIN_DELAY=0s",
		"QUEENGATE_DATA=" + t.TempDir(),
	}
	var printed string
	for _, line := range invocations(notes) {
		out, err := run(env, line...)
		if err != nil {
			t.Fatal(err)
		}
		printed += out
	}
	start(t, env, "gateway", addrs[3])

	last := func(pattern, text string) string {
		matches := regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1)
		if matches == nil {
			t.Fatalf("no %s in:\n%s", pattern, text)
		}
		return matches[len(matches)-1][1]
	}
	service := last(`Clients use http://(\S+)`, notes)
	for _, host := range []string{service, service + ".cluster.local", "cell-gateway", "cell-gateway.default", "127.0.0.1:8080"} {
		for _, call := range []struct{ method, path, key, body string }{
			{"POST", "/api/v1/push", last(`"key":\s*"(.+?)"`, printed), `{"items":[{"queue":"q","payload":1}]}`},
			{"GET", "/api/admin/v1/tenants", last(`"operator_key":\s*"(.+?)"`, printed), ""},
		} {
			req, err := http.NewRequestWithContext(t.Context(), call.method, "http://"+addrs[2]+call.path, strings.NewReader(call.body))
			if err != nil {
				t.Fatal(err)
			}
			req.Host, req.Close = host, true
			req.Header.Set("Authorization", "Bearer "+call.key)
			resp, err := http.DefaultClient.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if resp.StatusCode/100 != 2 {
				t.Errorf("%s%s: %s", host, call.path, resp.Status)
			}
		}
	}
}
