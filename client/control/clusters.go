package control

import (
	"context"
	"iter"
	"net/http"

	"github.com/queengate/queengate/wire"
)

// Clusters lists clusters. Filters: q, tenant, plan, cell, status.
func (c *Client) Clusters(ctx context.Context, f Filter) iter.Seq2[wire.Cluster, error] {
	return list[wire.Cluster](ctx, c, "/clusters", f)
}

// CreateCluster creates a cluster.
func (c *Client) CreateCluster(ctx context.Context, in wire.ClusterCreate) (wire.Cluster, error) {
	return call[wire.Cluster](ctx, c, http.MethodPost, "/clusters", in)
}

// Cluster returns a cluster and its ETag.
func (c *Client) Cluster(ctx context.Context, cluster string) (out wire.Cluster, etag string, err error) {
	etag, err = c.do(ctx, request{method: http.MethodGet, path: path("clusters", cluster)}, &out)
	return out, etag, err
}

// UpdateCluster changes a cluster. Unless etag is "", it fails with status 412 if the cluster has changed since it was read.
func (c *Client) UpdateCluster(ctx context.Context, cluster string, in wire.ClusterPatch, etag string) (out wire.Cluster, err error) {
	_, err = c.do(ctx, request{method: http.MethodPatch, path: path("clusters", cluster), in: in, ifMatch: etag}, &out)
	return out, err
}

// PreviewCluster predicts which of a cluster's requests would be refused after UpdateCluster. It changes nothing.
func (c *Client) PreviewCluster(ctx context.Context, cluster string, in wire.ClusterPatch) (wire.PlanPreview, error) {
	return call[wire.PlanPreview](ctx, c, http.MethodPost, path("clusters", cluster, "preview"), in)
}

// SetClusterStatus sets a cluster's lifecycle state.
func (c *Client) SetClusterStatus(ctx context.Context, cluster, status string) (wire.Cluster, error) {
	return c.ChangeClusterStatus(ctx, cluster, wire.StatusChange{Status: status})
}

// ChangeClusterStatus is SetClusterStatus with a reason for the cluster's members.
func (c *Client) ChangeClusterStatus(ctx context.Context, cluster string, in wire.StatusChange) (wire.Cluster, error) {
	return call[wire.Cluster](ctx, c, http.MethodPut, path("clusters", cluster, "status"), in)
}

// UndoClusterDeletion cancels the deletion that an owner has scheduled, if there is one.
func (c *Client) UndoClusterDeletion(ctx context.Context, cluster string) (wire.Cluster, error) {
	return call[wire.Cluster](ctx, c, http.MethodDelete, path("clusters", cluster, "deletion"), nil)
}

// EffectiveLimits returns the limits in force for a cluster, with their current use.
func (c *Client) EffectiveLimits(ctx context.Context, cluster string) (wire.EffectiveLimits, error) {
	return call[wire.EffectiveLimits](ctx, c, http.MethodGet, path("clusters", cluster, "effective"), nil)
}

// ClusterToken returns a short-lived token with the admin role on a cluster, for use with package client.
func (c *Client) ClusterToken(ctx context.Context, cluster string) (wire.SessionToken, error) {
	return call[wire.SessionToken](ctx, c, http.MethodPost, path("clusters", cluster, "token"), nil)
}

// ScopedClusterToken is [Client.ClusterToken] for a token that is limited to wire.TokenScopeConfiguration or
// wire.TokenScopeConfigurationRead.
func (c *Client) ScopedClusterToken(ctx context.Context, cluster, scope string) (wire.SessionToken, error) {
	return call[wire.SessionToken](ctx, c, http.MethodPost, path("clusters", cluster, "token"), map[string]string{"scope": scope})
}

// DeleteCluster starts deleting a cluster and all its data.
func (c *Client) DeleteCluster(ctx context.Context, cluster string) (wire.Job, error) {
	return call[wire.Job](ctx, c, http.MethodDelete, path("clusters", cluster), nil)
}
