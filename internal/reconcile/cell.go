package reconcile

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

const (
	callTimeout = 30 * time.Second
	maxResponse = 16 << 20
	// wipePause leaves the cell to its tenants between two steps of a wipe.
	wipePause = 250 * time.Millisecond
)

// cell calls the internal routes of a cell's brokers.
type cell struct {
	slug    string
	key     ed25519.PrivateKey
	brokers []string // [dns+]http://host:port or unix:PATH
}

func (c *cell) inventory(ctx context.Context) (all []wire.StoredTenant, err error) {
	for after := uuid.Nil; ; after = all[len(all)-1].ID {
		var page wire.TenantInventory
		if err := c.call(ctx, uuid.Nil, "GET", "/internal/v1/tenants?after="+after.String(), &page); err != nil {
			return nil, err
		}
		if all = append(all, page.Tenants...); !page.More {
			return all, nil
		}
	}
}

func (c *cell) wipe(ctx context.Context, tenant uuid.UUID) error {
	for {
		var step wire.WipeAnswer
		if err := c.call(ctx, tenant, "POST", "/internal/v1/tenants/"+tenant.String()+"/wipe", &step); err != nil || step.Done {
			return err
		}
		time.Sleep(wipePause)
	}
}

// call tries the brokers in turn. Both routes may be repeated.
func (c *cell) call(ctx context.Context, tenant uuid.UUID, method, path string, out any) (errs error) {
	for _, broker := range c.brokers {
		err := c.callBroker(ctx, broker, tenant, method, path, out)
		if err == nil {
			return nil
		}
		errs = errors.Join(errs, fmt.Errorf("broker %s: %w", broker, err))
	}
	return errs
}

func (c *cell) callBroker(ctx context.Context, broker string, tenant uuid.UUID, method, path string, out any) error {
	transport := &http.Transport{DisableKeepAlives: true} // and no proxy from the environment, as in a gateway
	base := strings.TrimSuffix(strings.TrimPrefix(broker, "dns+"), "/")
	if socket, ok := strings.CutPrefix(broker, "unix:"); ok {
		base = "http://localhost"
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		}
	}
	now := time.Now()
	token, err := wire.SignCell(c.key, c.slug, wire.CellClaims{Subject: "operator", Access: wire.AccessInternal, Tenant: tenant, Expires: now.Add(5 * time.Minute)}, now)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, method, base+path, nil)
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+token)
	if tenant != uuid.Nil {
		req.Header.Set(wire.HeaderTenant, tenant.String())
	}
	resp, err := (&http.Client{Transport: transport, Timeout: callTimeout}).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	switch {
	case err != nil:
		return err
	case resp.StatusCode == http.StatusNotFound:
		return errors.New("it is too old for this command; upgrade it")
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("status %d: %.300s", resp.StatusCode, body)
	}
	return json.Unmarshal(body, out)
}
