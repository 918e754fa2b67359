package lab

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/go-json-experiment/json"

	"github.com/queengate/queengate/test/reliability/hist"
)

// secondCellName is the second cell's slug, and the name of its database.
const secondCellName = "second"

// SecondCell is a cell of one broker with its own database, for faults that take a whole cell away, and for moves.
type SecondCell struct {
	Tenant   *Tenant   // its only one
	Postgres *Postgres // nil unless the lab is for moves
	service

	lab       *Lab
	addr, dsn string
}

func (l *Lab) startSecondCell(ctx context.Context) (err error) {
	port, err := freePort()
	if err != nil {
		return err
	}
	c := &SecondCell{
		lab: l, addr: fmt.Sprintf("127.0.0.1:%d", port),
		dsn: strings.Replace(dsn(l.Primary.Port), "/"+database+"?", "/"+secondCellName+"?", 1),
	}
	l.Second = c
	if l.cfg.Moves {
		if err := c.startSecondDatabase(ctx); err != nil {
			return err
		}
		return c.Start(ctx, true)
	}
	// A template is quicker than migrations, but must have no sessions.
	if err := l.Primary.Exec(ctx, "CREATE DATABASE "+secondCellName+" TEMPLATE "+database); err != nil {
		return err
	}
	return c.Start(ctx, true)
}

// register adds the cell and its tenant to the control database.
func (c *SecondCell) register(ctx context.Context) (err error) {
	if err := c.lab.Do(ctx, "SELECT queengate.create_cell($1, $2)", secondCellName, "http://"+c.addr); err != nil {
		return err
	}
	if c.Tenant, err = c.lab.NewTenant(ctx, secondCellName, &hist.Limits{}); err != nil {
		return err
	}
	return c.lab.Do(ctx, "UPDATE queengate.clusters SET cell = $1 WHERE id = $2", secondCellName, c.Tenant.Cluster) // it has no data yet
}

// Start starts the broker, with the gateways' public key or with a wrong one, and waits until it is ready.
func (c *SecondCell) Start(ctx context.Context, rightKey bool) error {
	keys := c.lab.cell.public
	if !rightKey {
		der, err := x509.MarshalPKIXPublicKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)).Public())
		if err != nil {
			return err
		}
		keys = filepath.Join(c.lab.dir, "wrong.pub")
		if err := os.WriteFile(keys, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o644); err != nil {
			return err
		}
	}
	p, err := c.lab.start(secondCellName, c.lab.product([]string{
		"QUEENGATE_POSTGRES_DSN=" + c.dsn, "QUEENGATE_POSTGRES_BROKER_POOL=6", "QUEENGATE_BROKER_ADDR=" + c.addr,
		"QUEENGATE_BROKER_CELL=" + secondCellName, "QUEENGATE_BROKER_CELL_KEYS=" + keys,
		"QUEENGATE_OPS=off", "QUEENGATE_LOG_LEVEL=warn", "GOMAXPROCS=1",
	}, "broker"))
	if err != nil {
		return err
	}
	c.now.Store(p)
	return c.await(ctx, secondCellName, "http://"+c.addr+"/readyz")
}

// Reported reports whether queengate_proxy_cell_up has this value for the cell on every gateway.
func (c *SecondCell) Reported(ctx context.Context, up int) (bool, string) {
	series := fmt.Sprintf("queengate_proxy_cell_up{cell=%q} %d", secondCellName, up)
	for _, g := range c.lab.Gateways {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+g.ops+"/metrics", http.NoBody)
		if err != nil {
			return false, err.Error()
		}
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			return false, err.Error()
		}
		text, _ := io.ReadAll(res.Body) // a truncated page lacks the series
		_ = res.Body.Close()
		if !strings.Contains(string(text), series) {
			return false, g.Name + " does not report " + series
		}
	}
	return true, "all gateways report " + series
}

// NewOperatorKey returns a key for the admin API with all scopes.
func (l *Lab) NewOperatorKey() (string, error) {
	out, err := l.product([]string{"QUEENGATE_POSTGRES_DSN=" + dsn(l.Control().Port)}, "operator", "--email", "operator@rel.test", "--key", "rel").Output()
	if err != nil {
		return "", fmt.Errorf("create an operator: %w", err)
	}
	var made struct {
		Key string `json:"operator_key"`
	}
	err = json.Unmarshal(out, &made)
	return made.Key, err
}
