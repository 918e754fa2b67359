//go:build long

package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

func TestACMEDelegationAndFailedValidations(t *testing.T) {
	t.Parallel()
	f := startACME(t, migratedDSN(t), "dns-01")
	cert := f.await(demoHost, nil)
	renewals := 0
	for _, record := range []string{"*.queues.example. 300 CNAME shop.example.", "_acme-challenge.queues.example. CNAME queues.acme.example."} {
		f.dns.Set(t, record)
		f.up.exec(t, `UPDATE queengate.certificates SET due_at = now()`)
		cert, renewals = f.await(demoHost, cert), renewals+1
	}
	if got := strings.Count(f.text(f.caLog), "is a replacement of"); got != renewals {
		t.Errorf("%d of %d renewals named the certificate that they replace", got, renewals)
	}

	t.Log("a custom domain cannot be reached, and its owner keeps verifying it")
	f.port80.down.Store(true)
	f.port443.down.Store(true)
	call := func(routines ...string) {
		for _, routine := range routines {
			f.up.exec(t, `SELECT queengate.`+routine+`(id, 'shop.example') FROM queengate.clusters WHERE slug = 'demo'`)
		}
	}
	await := func(condition string) {
		testkit.Eventually(t, 90*time.Second, condition, func() (ok bool) {
			time.Sleep(100 * time.Millisecond)
			f.check(f.up.db.QueryRow(t.Context(), `SELECT count(*) = 1 FROM queengate.certificates WHERE name = 'shop.example' AND `+condition).Scan(&ok))
			return ok
		})
	}
	const postponed = `due_at > now() + interval '50 min' AND last_error LIKE '%rate limits allow the next attempt at%'`
	call("add_domain", "verify_domain")
	await(`failures = 1 AND due_at BETWEEN now() + interval '15 min' AND now() + interval '20 min'`)
	call("verify_domain")
	await(`failures = 2 AND due_at > now() + interval '50 min'`)
	call("verify_domain")
	await(`failures = 2 AND ` + postponed)
	call("remove_domain", "add_domain", "verify_domain")
	await(`failures = 0 AND ` + postponed)
	f.wantOrders(1 + renewals + 4)

	t.Log("an hour later port 443 works, and the order falls back to it if necessary")
	f.port443.down.Store(false)
	f.up.exec(t, `UPDATE queengate.acme_limits SET validations = ARRAY(SELECT unnest(validations) - interval '1 hour')`)
	f.up.exec(t, `UPDATE queengate.certificates SET due_at = now() WHERE name = 'shop.example'`)
	f.await("shop.example", nil)
}
