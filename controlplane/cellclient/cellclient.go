// Package cellclient calls the internal routes of a cell's brokers with the cell key, for commands and background jobs.
package cellclient

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/network/dnscache"
	"github.com/queengate/queengate/internal/protocol/databaseid"
	"github.com/queengate/queengate/internal/protocol/lineage"
	"github.com/queengate/queengate/wire"
)

// maxResponse is above the largest row, which a transfer sends whole.
const maxResponse = 256 << 20

// ResponseError is a response with a status other than 200.
type ResponseError struct {
	Status int
	Text   string `json:"error"`
}

func (e *ResponseError) Error() string { return fmt.Sprintf("%s (status %d)", e.Text, e.Status) }

// Cell is the brokers of one cell. It is safe for concurrent use.
type Cell struct {
	Slug    string
	Brokers []*Broker
	Lineage func() string // returns wire.CellClaims.Lineage; set it before the first call

	DatabaseID string // for wire.CellClaims.Database; set it before the first call
}

// Broker is one address of a cell.
type Broker struct {
	Address string

	cell      *Cell
	key       ed25519.PrivateKey
	base      string
	transport *http.Transport
}

// Open returns a cell with a broker for each address: http://host:port, unix:PATH, or dns+http://host:port for all
// addresses of a name. Call Close when done.
func Open(ctx context.Context, slug string, key ed25519.PrivateKey, addresses []string) (*Cell, error) {
	c := &Cell{Slug: slug, Lineage: func() string { return "" }}
	for _, address := range addresses {
		expanded, err := expand(ctx, address)
		if err != nil {
			return nil, fmt.Errorf("broker %s: %w", address, err)
		}
		for _, address := range expanded {
			c.Brokers = append(c.Brokers, newBroker(c, key, address))
		}
	}
	return c, nil
}

func expand(ctx context.Context, address string) ([]string, error) {
	plain, many := strings.CutPrefix(strings.TrimSuffix(address, "/"), "dns+")
	if !many {
		return []string{plain}, nil
	}
	u, err := url.Parse(plain)
	if err != nil {
		return nil, err
	}
	found, err := dnscache.LookupHost(ctx, u.Hostname())
	for i, host := range found {
		found[i] = u.Scheme + "://" + strings.TrimSuffix(net.JoinHostPort(host, u.Port()), ":")
	}
	return found, err
}

func newBroker(cell *Cell, key ed25519.PrivateKey, address string) *Broker {
	dialer := &dnscache.Dialer{Timeout: 3 * time.Second, KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 2 * time.Second, Interval: time.Second, Count: 3}}
	// As in a gateway, no proxy is taken from the environment.
	b := &Broker{Address: address, cell: cell, key: key, base: address, transport: &http.Transport{DialContext: dialer.DialContext}}
	if socket, ok := strings.CutPrefix(address, "unix:"); ok {
		b.base = "http://localhost"
		b.transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, "unix", socket)
		}
	}
	return b
}

// DialInProcess replaces the network for the brokers in dialers, whose keys are host:port or the path of a socket. Call it
// before the first call.
func (c *Cell) DialInProcess(dialers map[string]func() (net.Conn, error)) {
	for _, b := range c.Brokers {
		if dial := dialers[strings.TrimPrefix(strings.TrimPrefix(b.Address, "unix:"), "http://")]; dial != nil {
			b.transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return dial() }
		}
	}
}

// Close closes the idle connections.
func (c *Cell) Close() {
	for _, b := range c.Brokers {
		b.transport.CloseIdleConnections()
	}
}

// Call sends a request on behalf of a tenant, or of none, and returns the response's body. Errors name the broker.
func (b *Broker) Call(ctx context.Context, tenant uuid.UUID, method, path string, body []byte) (_ []byte, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("broker %s: %w", b.Address, err)
		}
	}()
	resp, err := b.send(ctx, tenant, method, path, body, lineage.Running)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text := bytes.NewBuffer(make([]byte, 0, min(max(resp.ContentLength, 0), maxResponse)+bytes.MinRead))
	switch _, err := text.ReadFrom(io.LimitReader(resp.Body, maxResponse)); {
	case err != nil:
		return nil, err
	case resp.StatusCode != http.StatusOK:
		refusal := new(ResponseError)
		if json.Unmarshal(text.Bytes(), refusal) != nil {
			refusal.Text = fmt.Sprintf("%.300q", text)
		}
		refusal.Status = resp.StatusCode
		return nil, refusal
	}
	return text.Bytes(), nil
}

// Announce presents the lineage to the broker, and returns its verdict.
func (b *Broker) Announce(ctx context.Context, reason lineage.Reason) lineage.Verdict {
	return lineage.Verdict(b.livez(ctx, reason).Get(lineage.Header))
}

// DatabaseID returns the id of the broker's database, and whether the broker has responded. The id is empty if the broker has not
// reached a database, or is too old to say.
func (b *Broker) DatabaseID(ctx context.Context) (id string, responded bool) {
	header := b.livez(ctx, lineage.Running)
	return header.Get(databaseid.Header), header != nil
}

// livez returns the response's headers, or nil if there is no response.
func (b *Broker) livez(ctx context.Context, reason lineage.Reason) http.Header {
	resp, err := b.send(ctx, uuid.Nil, http.MethodGet, "/livez", nil, reason)
	if err != nil {
		return nil
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body) // so that the connection is reused
	return resp.Header
}

func (b *Broker) send(ctx context.Context, tenant uuid.UUID, method, path string, body []byte, reason lineage.Reason) (*http.Response, error) {
	now := time.Now()
	token, err := wire.SignCell(b.key, b.cell.Slug, wire.CellClaims{
		Subject: "operator", Access: wire.AccessInternal, Tenant: tenant, Expires: now.Add(5 * time.Minute), Lineage: b.cell.Lineage(),
		Database: b.cell.DatabaseID,
	}, now)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, method, b.base+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+token)
	if tenant != uuid.Nil {
		req.Header.Set(wire.HeaderTenant, tenant.String())
	}
	if reason != lineage.Running {
		req.Header.Set(lineage.Header, string(reason))
	}
	return b.transport.RoundTrip(req)
}
