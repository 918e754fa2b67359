package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/controlplane/bootstrap"
	"github.com/queengate/queengate/internal/datadir"
)

// credentials is DIR/credentials.json: where the system of `up` is and how to get in. Its keys are read by tests,
// examples and scripts; add to them, never rename one.
type credentials struct {
	GatewayURL      string `json:"gateway_url"`
	GatewayHTTPSURL string `json:"gateway_https_url"`
	CAFile          string `json:"ca_file"`
	KafkaAddr       string `json:"kafka_addr,omitempty"`
	OpsURL          string `json:"ops_url"`
	BrokerURL       string `json:"broker_url"`
	PostgresDSN     string `json:"postgres_dsn"`
	Cluster         string `json:"cluster"`
	ClusterHost     string `json:"cluster_host"`
	APIKey          string `json:"api_key"`
	ReadKey         string `json:"read_key"`
	ProduceKey      string `json:"produce_key"`
	ConsumeKey      string `json:"consume_key"`
	AdminKey        string `json:"admin_key"` // the demo cluster's key with the admin scope
	ViewerToken     string `json:"viewer_token,omitempty"`
	DashboardURL    string `json:"dashboard_url"`
	AdminEmail      string `json:"admin_email"`
	AdminPassword   string `json:"admin_password"`
	OperatorKey     string `json:"operator_key"` // for the admin API

	passwordOutdated bool // AdminPassword no longer logs in
	keyOutdated      bool // APIKey has expired or was revoked
	newPassword      bool // this start has set AdminPassword
	newKey           bool // this start has created APIKey
}

const credentialsFile = "credentials.json"

// key returns the field of the key with that name in bootstrap.DefaultKeys.
func (c *credentials) key(name string) *string {
	switch name {
	case "full":
		return &c.APIKey
	case "read":
		return &c.ReadKey
	case "produce":
		return &c.ProduceKey
	case "consume":
		return &c.ConsumeKey
	case "admin":
		return &c.AdminKey
	}
	panic("no field for the key " + name)
}

// readCredentials returns what an earlier start wrote, or nothing.
func readCredentials(dir *datadir.Dir) (*credentials, error) {
	return readCredentialsFile(dir.Path(credentialsFile))
}

func readCredentialsFile(path string) (*credentials, error) {
	var c credentials
	text, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return &c, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &c)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return &c, nil
}

// openControlPool opens the control database of the settings or, if they name none, the database that `up` has recorded in the
// data folder.
func openControlPool(ctx context.Context, c *config.Config, size int32, app string) (*pgxpool.Pool, error) {
	at := c.ControlDatabase().Conn()
	if at.DSN != "" {
		return openPool(ctx, "postgres.control_dsn", at, size, app)
	}
	path := filepath.Join(c.DataDir(), credentialsFile)
	creds, err := readCredentialsFile(path)
	if err != nil {
		return nil, err
	}
	if at.DSN = creds.PostgresDSN; at.DSN == "" {
		return nil, usageError{errors.New("postgres.control_dsn is missing: run this with a gateway's settings, or pass --data with the folder of `up`")}
	}
	return openPool(ctx, "postgres_dsn in "+path+" (is `up` running?)", at, size, app)
}

func (c *credentials) write(dir *datadir.Dir) error {
	text, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}
	text = append(text, '\n')
	if old, err := os.ReadFile(dir.Path(credentialsFile)); err == nil && bytes.Equal(old, text) {
		return nil // a restart needs no free disk space
	}
	return dir.WriteFile(credentialsFile, text)
}

// ensureDemo creates the demo tenant at the brokers of baseURL, and completes c with its keys.
func ensureDemo(ctx context.Context, pool *pgxpool.Pool, c *credentials, cell, baseURL string) error {
	if err := revokeUnsavedKeys(ctx, pool, c); err != nil {
		return fmt.Errorf("revoke the demo keys that %s lacks: %w", credentialsFile, err)
	}
	result, err := bootstrap.Bootstrap(ctx, pool, bootstrap.Request{
		Tenant: demoTenant, TenantName: "Demo", Cluster: demoCluster, Plan: "dedicated-s", Cell: cell, BaseURL: baseURL, ReplaceBrokers: true,
	})
	if err != nil {
		return err
	}
	if result.Created { // Queen's 0.15 SDKs never retry a 429, so the demo delays requests instead
		if _, err := pool.Exec(ctx, `SELECT queengate.set_limit_override($1, '{"max_delay_ms": 25000}')`, result.ClusterID); err != nil {
			return fmt.Errorf("set the demo cluster's maximum delay: %w", err)
		}
	}
	saved := c.APIKey
	for _, k := range result.Keys {
		*c.key(k.Name) = k.Plaintext.Reveal()
	}
	c.newKey = c.APIKey != saved
	if result.Created { // an existing installation gets no issuer that its operator does not know
		if c.ViewerToken, err = issueViewerToken(ctx, pool, result.TenantID); err != nil {
			return err
		}
	}
	const outdated = `SELECT NOT EXISTS (SELECT FROM queengate.api_keys WHERE hash = sha256($1) AND ` + keyIsLive + `)`
	if err := pool.QueryRow(ctx, outdated, []byte(c.APIKey)).Scan(&c.keyOutdated); err != nil {
		return fmt.Errorf("read the demo key: %w", err)
	}
	return nil
}

const keyIsLive = `revoked_at IS NULL AND (expires_at IS NULL OR expires_at > now())`

// revokeUnsavedKeys revokes the demo keys for whose names c has no key, as after a crash between their creation and the
// writing of the file. The database holds only hashes, so they must be created again.
func revokeUnsavedKeys(ctx context.Context, pool *pgxpool.Pool, c *credentials) error {
	var names []string
	for _, spec := range bootstrap.DefaultKeys() {
		if *c.key(spec.Name) == "" {
			names = append(names, spec.Name)
		}
	}
	_, err := pool.Exec(ctx, `SELECT queengate.revoke_api_key(cluster_id, id) FROM queengate.api_keys
		WHERE name = ANY ($3) AND `+keyIsLive+` AND cluster_id = (
			SELECT c.id FROM queengate.clusters c JOIN queengate.tenants t ON t.id = c.tenant_id WHERE t.slug = $1 AND c.slug = $2)`,
		demoTenant, demoCluster, names)
	return err
}
