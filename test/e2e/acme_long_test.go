//go:build long

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

func TestACMEWildcardAndCustomDomains(t *testing.T) {
	t.Parallel()
	f := startACME(t, migratedDSN(t), "dns-01", "QUEENGATE_ACME_CHALLENGES=http-01", "QUEENGATE_ACME_TENANT_ORDERS_PER_HOUR=2")
	call := func(name string, routines ...string) {
		for _, routine := range routines {
			f.up.exec(t, `SELECT queengate.`+routine+`(id, $1) FROM queengate.clusters WHERE slug = 'demo'`, name)
		}
	}
	call("unproven.example", "add_domain")
	call("shop.example", "add_domain", "verify_domain")
	call("blocked.example", "add_domain", "verify_domain")
	if names := f.await(demoHost, nil).DNSNames; !slices.Equal(names, []string{"*.queues.example"}) {
		t.Errorf("got %v, want the wildcard", names)
	}
	f.await("shop.example", nil)
	for host, want := range map[string]int{"shop.example": 201, "SHOP.example.:443": 201, "unproven.example": 421} {
		if got := f.push("shop.example", host); got != want {
			t.Errorf("push to %s: got %d, want %d", host, got, want)
		}
	}

	f.awaitMetric("queengate_tls_failing_orders", `kind="custom"`)
	var reason string
	f.check(f.up.db.QueryRow(t.Context(), `SELECT last_error FROM queengate.certificates WHERE name = 'blocked.example'`).Scan(&reason))
	if !strings.Contains(reason, "forbidden by policy") {
		t.Errorf("got %q, want the CA's reason", reason)
	}

	call("third.example", "add_domain", "verify_domain")
	call("shop.example", "remove_domain")
	f.awaitMetric("queengate_tls_orders_total", `result="rate_limited"`)
	testkit.Eventually(t, time.Minute, "the removed domain to stop working", func() bool {
		_, err := f.handshake(f.secure[1], "shop.example")
		return err != nil && f.push(demoHost, "shop.example") == http.StatusMisdirectedRequest
	})
	f.wantOrders(2)
}

func TestACMEHandshakesSurviveRenewalAndOutages(t *testing.T) {
	t.Parallel()
	database := pgtest.NewServer(t, nil)
	f := startACME(t, database.DSN(), "http-01")
	cert := f.await(demoHost, nil)
	var due time.Time
	f.check(f.up.db.QueryRow(t.Context(), `SELECT due_at FROM queengate.certificates`).Scan(&due))
	if left := cert.NotAfter.Sub(due).Round(time.Hour); left != 30*24*time.Hour {
		t.Errorf("renewal is due %v before expiry, want 30 days", left)
	}

	var load sync.WaitGroup
	var restarting sync.RWMutex
	ctx, stop := context.WithCancel(t.Context())
	defer load.Wait()
	defer stop()
	for _, addr := range f.secure {
		load.Go(func() {
			for ; ctx.Err() == nil && !t.Failed(); time.Sleep(20 * time.Millisecond) {
				restarting.RLock()
				if _, err := f.handshake(addr, demoHost); err != nil {
					t.Errorf("handshake under load: %v", err)
				}
				restarting.RUnlock()
			}
		})
	}

	t.Log("the CA asks for early renewal")
	request, err := json.Marshal(m{
		"Certificate": string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})),
		"ARIResponse": `{"suggestedWindow":{"start":"2020-01-01T00:00:00Z","end":"2020-01-02T00:00:00Z"}}`,
	})
	f.check(err)
	resp, err := f.client.Post(f.management+"/set-renewal-info/", "application/json", bytes.NewReader(request))
	f.check(err)
	resp.Body.Close()
	f.up.exec(t, `UPDATE queengate.certificates SET checked_at = now() - interval '7 hours'`)
	cert = f.await(demoHost, cert)

	t.Log("a renewal falls due while the CA is down")
	f.ca.down.Store(true)
	f.up.exec(t, `UPDATE queengate.certificates SET due_at = now()`)
	f.awaitMetric("queengate_tls_failing_orders", `kind="service"`)
	f.ca.down.Store(false)

	t.Log("a gateway crashes and restarts while the database is down")
	database.Stop()
	restarting.Lock()
	f.gateways[0].Kill()
	f.start(f.gateways[0])
	restarting.Unlock()
	if got, err := f.handshake(f.secure[1], demoHost); !cert.Equal(got) {
		t.Errorf("the restarted gateway does not serve the renewed certificate: %v", err)
	}

	t.Log("the database is back and the failed renewal is retried")
	database.Start()
	cert = f.await(demoHost, cert)
	f.wantOrders(3)
	if got := metric(t, "http://"+f.ops[1]+"/metrics", "queengate_tls_certificate_expiry_timestamp_seconds"); int64(got) != cert.NotAfter.Unix() {
		t.Errorf("expiry metric: got %.0f, want %d", got, cert.NotAfter.Unix())
	}
}
