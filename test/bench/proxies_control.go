package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/controlplane/bootstrap"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

// copyControlDatabase gives a stage a control database of its own, with n custom domains. Gateways in one database divide every
// plan among them, and use Redis only if all of them have it.
func (w *world) copyControlDatabase(ctx context.Context, st *stage, domains int) (dsn string, err error) {
	template := w.customers.databases[len(st.busy)]
	if template == "" {
		template = fresh("customers")
		if err := w.makeControlDatabase(ctx, template, st); err != nil {
			return "", err
		}
		w.customers.databases[len(st.busy)] = template
	}
	name := fresh("control")
	if _, err := w.db.Exec(ctx, fmt.Sprintf("CREATE DATABASE %q TEMPLATE %q", name, template)); err != nil {
		return "", err
	}
	st.stops = append(st.stops, func() error {
		_, err := w.db.Exec(ctx, fmt.Sprintf("DROP DATABASE %q WITH (FORCE)", name))
		return err
	})
	dsn = w.dsnOf(name)
	db, err := pg.Open(ctx, pg.Config{DSN: dsn})
	if err != nil {
		return "", err
	}
	defer db.Close()
	return dsn, w.addDomains(ctx, st, db, domains)
}

func (w *world) dsnOf(database string) string {
	cfg := w.db.Config().ConnConfig
	return fmt.Sprintf("host='%s' port=%d user=%s dbname=%s", cfg.Host, cfg.Port, cfg.User, database)
}

// makeControlDatabase creates a control database with the tenants of a stage.
func (w *world) makeControlDatabase(ctx context.Context, name string, st *stage) error {
	if _, err := w.db.Exec(ctx, fmt.Sprintf("CREATE DATABASE %q", name)); err != nil {
		return err
	}
	db, err := pg.Open(ctx, pg.Config{DSN: w.dsnOf(name)})
	if err != nil {
		return err
	}
	defer db.Close()
	if err := migrations.Apply(ctx, db.Config().ConnConfig, migrations.Gateway); err != nil {
		return err
	}
	for i, c := range slices.Concat(st.busy, st.small) {
		limits := map[string]any{
			"max_req_per_sec": largeRate, "req_burst": largeRate, "max_msgs_per_sec": largeRate, "msgs_burst": largeRate,
			"max_body_bytes": proxyBodyLimit, "max_parked_pops": 10_000, "monthly_msgs_quota": 10_000_000_000,
		}
		if i >= len(st.busy) {
			limits["max_req_per_sec"], limits["req_burst"] = 1.0/60, 1
		}
		if err := w.customers.add(ctx, db, c.slug, limits); err != nil {
			return fmt.Errorf("add tenant %s: %w", c.slug, err)
		}
	}
	_, err = db.Exec(ctx, "VACUUM ANALYZE") // or autovacuum would work in every copy
	return err
}

// add creates a tenant on the plan pro with other limits, and lets it trust the provider.
func (c *customers) add(ctx context.Context, db *pgxpool.Pool, slug string, limits map[string]any) error {
	const unusedBroker = "http://127.0.0.1:1" // each gateway is given its upstream
	request := bootstrap.Request{Tenant: slug, Cluster: slug, Plan: "pro", Cell: "local", BaseURL: unusedBroker}
	made, err := bootstrap.Bootstrap(ctx, db, request)
	if err != nil {
		return err
	}
	if _, err := db.Exec(ctx, `SELECT queengate.set_limit_override($1, $2)`, made.ClusterID, limits); err != nil {
		return err
	}
	var rules []map[string]wire.ClaimRule // in their stored form
	for role, roles := range map[string][]string{"worker": {"producer", "consumer"}, "viewer": {"viewer"}} {
		hasRole := []wire.ClaimCondition{{Claim: "role", Value: role}}
		rules = append(rules, map[string]wire.ClaimRule{"extended": {Name: role, Claim: "tenant", Value: slug, When: hasRole, Roles: roles}})
	}
	issuer := c.provider.Config("")
	_, err = db.Exec(ctx, `SELECT queengate.put_issuer($1, 'company', $2, to_jsonb($3::text), $4, NULL, '{RS256}', $5)`,
		made.TenantID, issuer.Issuer, issuer.Audience, rules, issuer.JWKS)
	return err
}
