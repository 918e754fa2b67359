package control

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/queengate/queengate/wire"
)

func prepareBootstrap(c *call) (err error) {
	in := c.input.(wire.Bootstrap)
	checkCells(c, in.Cell)
	switch {
	case in.AdminEmail == "" && in.Password != "":
		return badField("admin_email", "required with password")
	case in.AdminEmail == "":
		return nil
	}
	if err := c.require(scopeUsers); err != nil || in.Password == "" {
		return err
	}
	c.prepared, err = c.api.opts.Login.HashPassword(c.ctx, in.Password)
	return err
}

func bootstrap(c *call, in wire.Bootstrap) (out wire.Bootstrapped, err error) {
	slug, plan := cmp.Or(in.ClusterSlug, in.TenantSlug), cmp.Or(in.Plan, defaultPlan)
	existing, err := one[wire.Cluster](c, "cluster", selectClusters+" WHERE c.slug = $1", slug)
	if isNotFound(err) {
		in.Cell, err = placeCluster(c, plan, in.Cell)
	} else if err == nil && existing.Tenant != in.TenantSlug {
		err = fieldError(wire.Conflict, "cluster_slug", "cluster "+slug+" belongs to another tenant")
	}
	if err != nil {
		return out, err
	}
	if in.AdminEmail != "" {
		if in.AdminEmail, err = claimEmail(c, "admin_email", in.AdminEmail, in.ReclaimEmail); err != nil {
			return out, err
		}
		known, err := value[bool](c, "admin_email", "SELECT EXISTS (SELECT FROM queengate.users WHERE email = $1)", in.AdminEmail)
		if err != nil {
			return out, err
		} else if known {
			c.prepared = nil // an existing account keeps its password
		}
	}
	out, err = value[wire.Bootstrapped](c, "", "SELECT queengate.bootstrap_tenant($1, $2, $3, $4, $5, $6, $7)",
		in.TenantSlug, in.TenantName, slug, plan, in.Cell, in.AdminEmail, c.prepared)
	if err != nil {
		return out, err
	}
	c.tenant, c.cluster, out.PasswordSet = out.TenantID, out.ClusterID, c.prepared != nil
	out.Plan, out.Cell = cmp.Or(existing.Plan, plan), cmp.Or(existing.Cell, in.Cell)
	if existing.ID != out.ClusterID {
		if out.Warning, err = warnOfNewCluster(c); err != nil {
			return out, err
		}
	} else if in.Plan != "" && in.Plan != out.Plan || in.Cell != "" && in.Cell != out.Cell {
		out.Warning = fmt.Sprintf("cluster %s already exists, and keeps plan %s and cell %s", slug, out.Plan, out.Cell)
	}
	if out.PasswordSet {
		out.Warning = strings.Trim(out.Warning+"; "+passwordWarning(in.Password, in.AdminEmail, in.TenantSlug, in.TenantName), "; ")
	}
	out.APIKey, err = ensureKey(c, cmp.Or(in.KeyName, "default"))
	return out, err
}

// ensureKey returns the secret of a new key with all scopes, or nil if the cluster has a valid key of that name.
func ensureKey(c *call, name string) (*string, error) {
	_, err := one[wire.APIKey](c, "key", selectKeys+" AND name = $2 AND "+keyIsLive, c.cluster, name)
	if !isNotFound(err) {
		return nil, err
	}
	key, err := createKey(c, wire.APIKeyCreate{Name: name, Scopes: []string{"produce", "consume", "admin", "read"}})
	return &key.Key, err
}
