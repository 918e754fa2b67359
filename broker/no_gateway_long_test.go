//go:build long

package broker

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/protocol/lineage"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

// gatewayCell is a broker with tenancy, and the headers of a gateway and of a direct client for one tenant.
type gatewayCell struct {
	*world
	mint            *mint
	gateway, direct []string
}

func newGatewayCell(t *testing.T) *gatewayCell {
	m, tenant := newMint(t), uuid.New()
	token := m.token(wire.CellClaims{Tenant: tenant, Access: wire.AccessAdmin, Lineage: "control:1"})
	return &gatewayCell{
		world: serve(t, pgtest.New(t, migrations.Broker), m.tenancy), mint: m,
		gateway: []string{wire.HeaderTenant, tenant.String(), "Authorization", token}, direct: m.headers(tenant, wire.AccessAdmin),
	}
}

// announce does what a gateway does every second, until the test ends.
func (c *gatewayCell) announce(reason lineage.Reason) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for range wait.NowAndEvery(ctx, time.Second) {
			_, _ = c.try("GET", "/livez", "", append([]string{lineage.Header, string(reason)}, c.gateway...)...) // the next one follows
		}
	})
	c.t.Cleanup(func() { cancel(); running.Wait() })
}

// leaseOne leases a message for longer than a broker takes to miss its gateways. Its worker then stays silent.
func (c *gatewayCell) leaseOne(headers []string) {
	c.push(items(item("q", "p", "m")), headers...)
	if got := c.pop("q?leaseSeconds=10", headers...); len(got.Messages) != 1 {
		c.t.Fatalf("got %+v, want one message", got)
	}
}

// await sends no request, because that would count as a contact.
func (c *gatewayCell) await(what, condition string) {
	c.t.Helper()
	testkit.Eventually(c.t, testkit.Patience, what, func() (met bool) {
		err := c.pool.QueryRow(c.t.Context(), "SELECT EXISTS (SELECT FROM queen.heartbeat, queen.log_consumers WHERE "+condition+")").Scan(&met)
		return err == nil && met
	})
}

func (c *gatewayCell) wantExpiry(headers []string) {
	c.t.Helper()
	c.await("a heartbeat after the end of the lease", "written_at > lease_expires_at")
	if got := c.pop("q", headers...).Messages; len(got) != 1 || got[0].DeliveryAttempt != 2 {
		c.t.Errorf("got %+v, want the second delivery", got)
	}
}

func TestLeasesOutlastMissingGateways(t *testing.T) {
	t.Parallel()
	c := newGatewayCell(t)
	c.announce(lineage.Starting) // a gateway that never gets to serve
	c.leaseOne(c.gateway)
	c.await("the lease's end without a heartbeat", "now() > lease_expires_at AND now() - written_at > '6 s'")

	c.announce(lineage.Running)
	c.await("the extension", "lease_expires_at > now()")
	c.wantExpiry(c.gateway) // its worker is dead
}

// These events resemble the loss of all gateways. Each case begins with a broker that has just started.
func TestLeasesExpireWhileWorkersCanReachTheCell(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*gatewayCell) (headers []string){
		"an idle cell": func(c *gatewayCell) []string {
			c.announce(lineage.Running)
			return c.gateway
		},
		"a gateway whose control database is read-only": func(c *gatewayCell) []string {
			c.announce(lineage.ReadOnly)
			return c.gateway
		},
		"a direct client, or a gateway that does not announce itself": func(c *gatewayCell) []string { return c.direct },
		"a direct client after the gateway has stopped": func(c *gatewayCell) []string {
			c.do("GET", "/livez", "", c.gateway...).want(c.t, 200)
			return c.direct
		},
		"another broker that hears no gateway": func(c *gatewayCell) []string {
			serve(c.t, c.pool, c.mint.tenancy)
			c.announce(lineage.Running)
			return c.gateway
		},
		"a standalone broker": func(c *gatewayCell) []string {
			c.stop()
			c.world = serve(c.t, c.pool, nil)
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newGatewayCell(t)
			headers := prepare(c)
			c.leaseOne(headers)
			c.wantExpiry(headers)
		})
	}
}
