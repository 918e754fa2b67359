package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

// TestRetainedBytesBlockAndRelease fills a cluster to its cap: pushes are refused with the quota's name, everything
// that frees passes, and pushes come back after the deletion.
func TestRetainedBytesBlockAndRelease(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{"max_retained_bytes":10000}`)
	body := m{"items": []m{{"queue": "q", "payload": strings.Repeat("x", 4998)}}}
	c.push(t, body)
	c.push(t, body)
	r := c.call(t, "POST", "/api/v1/push", body)
	if e := r.refusal(t); r.status != 403 || e.Code != "storage_quota_exceeded" || e.Limit == nil || e.Limit.Used < 10000 {
		t.Fatalf("got %d %s", r.status, r.body)
	}
	got := c.pop(t, "q", "batch=10")
	if len(got.Messages) != 2 {
		t.Errorf("a full cluster must be able to consume: %+v", got)
	}
	if r := c.ack(t, []m{ackOf(got.Messages[1], "completed")}, nil); !r[0].Success {
		t.Errorf("ack: %+v", r[0])
	}
	if r := c.call(t, "DELETE", "/api/v1/resources/queues/q", nil); r.status != http.StatusOK {
		t.Fatalf("delete: %d %s", r.status, r.body)
	}
	testkit.Eventually(t, testkit.Patience, "the deletion to free the storage", func() bool {
		return c.call(t, "POST", "/api/v1/push", body).status == http.StatusCreated
	})
}

func TestHTTPSWithTheLocalCA(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, "")
	pem, err := os.ReadFile(c.proc.Credentials.CAFile)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		t.Fatal("no certificate in the CA file")
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	defer client.CloseIdleConnections()
	req, err := http.NewRequest("GET", c.proc.Credentials.GatewayHTTPSURL+"/api/v1/resources/queues", nil)
	if err != nil {
		t.Fatal(err)
	}
	key(c.read)(req)
	resp, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != http.StatusOK {
		t.Errorf("got %d, %v", resp.StatusCode, err)
	}
}

// The limiter refuses each push after a deletion, until the gateway has measured the storage or counted the queues again.
func TestARefusalIsCountedOnlyWhenItIsSent(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	for name, limits := range map[string]m{"storage": {"max_retained_bytes": 1 << 20}, "queues": {"max_queues": 1}} {
		_, slug, queues := op.newLimitedTenant(limits)
		var sent int64
		push := func(queue string) bool {
			r := queues.do("POST /api/v1/push", m{"items": []m{{"queue": queue, "payload": strings.Repeat("x", 700<<10)}}})
			if r.status != http.StatusCreated {
				sent++
			}
			return r.status == http.StatusCreated
		}
		for range 3 {
			testkit.Eventually(t, testkit.Patience, "a push to pass", func() bool { return push("q") })
			queues.want(200, "DELETE /api/v1/resources/queues/q", nil)
		}
		testkit.Eventually(t, testkit.Patience, "a push to be refused", func() bool { return !push(uniqueSlug()) })
		if counted := op.limitLevel(slug, name).Refused; counted != sent {
			t.Errorf("%s: %d refusals were sent, and %d are counted", name, sent, counted)
		}
	}
}
