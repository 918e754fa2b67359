package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/controlplane/bootstrap"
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
	DashboardURL    string `json:"dashboard_url"`
	AdminEmail      string `json:"admin_email"`
	AdminPassword   string `json:"admin_password"`
	OperatorKey     string `json:"operator_key"` // for the admin API

	passwordOutdated bool // AdminPassword no longer logs in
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

// ensureDemo makes the demo tenant at the brokers of baseURL and completes c with its keys. Keys of an earlier start are
// kept while they are live. One whose text is lost, because a crash came between its making and its writing, is revoked
// and made anew: the database holds only hashes.
func ensureDemo(ctx context.Context, pool *pgxpool.Pool, c *credentials, cell, baseURL string) error {
	request := bootstrap.Request{Tenant: "demo", TenantName: "Demo", Cluster: demoCluster, Plan: "dedicated-s", Cell: cell, BaseURL: baseURL}
	for range 2 {
		result, err := bootstrap.Bootstrap(ctx, pool, request)
		if err != nil {
			return err
		}
		if result.Created { // Queen's 0.15 SDKs never retry a 429, so the demo delays requests instead
			if _, err := pool.Exec(ctx, `SELECT queengate.set_limit_override($1, '{"max_delay_ms": 25000}')`, result.ClusterID); err != nil {
				return fmt.Errorf("set the demo cluster's maximum delay: %w", err)
			}
		}
		for _, k := range result.Keys {
			*c.key(k.Name) = k.Plaintext.Reveal()
		}
		lost, err := lostKeys(ctx, pool, c, result.ClusterID)
		if err != nil || len(lost) == 0 {
			return err
		}
		for _, id := range lost {
			if _, err := pool.Exec(ctx, "SELECT queengate.revoke_api_key($1, $2)", result.ClusterID, id); err != nil {
				return fmt.Errorf("revoke a key whose text is lost: %w", err)
			}
		}
	}
	return errors.New("cannot create the demo tenant's keys")
}

// lostKeys returns the live keys that carry the name of one of ours but another text.
func lostKeys(ctx context.Context, pool *pgxpool.Pool, c *credentials, cluster uuid.UUID) ([]uuid.UUID, error) {
	var lost []uuid.UUID
	for _, spec := range bootstrap.DefaultKeys() {
		hash := sha256.Sum256([]byte(*c.key(spec.Name)))
		var ids []uuid.UUID
		// All live keys of the name, unless one of them is ours.
		err := pool.QueryRow(ctx, `SELECT coalesce(array_agg(id) FILTER (WHERE NOT ours), '{}') FROM (
			SELECT id, bool_or(hash = $3) OVER () AS ours FROM queengate.api_keys
			WHERE cluster_id = $1 AND name = $2 AND revoked_at IS NULL AND (expires_at IS NULL OR expires_at > now())) k`,
			cluster, spec.Name, hash[:]).Scan(&ids)
		if err != nil {
			return nil, fmt.Errorf("keys of the demo tenant: %w", err)
		}
		lost = append(lost, ids...)
	}
	return lost, nil
}
