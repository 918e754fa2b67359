package control

import (
	"context"
	"iter"
	"net/http"
	"strings"

	"github.com/queengate/queengate/wire"
)

// Users lists accounts. Filters: q, tenant, operator.
func (c *Client) Users(ctx context.Context, f Filter) iter.Seq2[wire.User, error] {
	return list[wire.User](ctx, c, "/users", f)
}

// CreateUser creates an account. Without a password, the result has a link for setting one.
func (c *Client) CreateUser(ctx context.Context, in wire.UserCreate) (wire.User, error) {
	out, err := call[wire.User](ctx, c, http.MethodPost, "/users", in)
	c.resolve(out.Link)
	return out, err
}

// UpdateUser changes an account.
func (c *Client) UpdateUser(ctx context.Context, user string, in wire.UserPatch) (wire.User, error) {
	return call[wire.User](ctx, c, http.MethodPatch, path("users", user), in)
}

// DeleteUser deletes an account.
func (c *Client) DeleteUser(ctx context.Context, user string) error {
	return c.act(ctx, http.MethodDelete, path("users", user))
}

// ResetPassword creates a single-use link for setting a new password.
func (c *Client) ResetPassword(ctx context.Context, user string) (wire.Link, error) {
	out, err := call[wire.Link](ctx, c, http.MethodPost, path("users", user, "reset"), nil)
	c.resolve(&out)
	return out, err
}

// ResetTOTP turns off a user's second factor.
func (c *Client) ResetTOTP(ctx context.Context, user string) error {
	return c.act(ctx, http.MethodPost, path("users", user, "mfa-reset"))
}

// RevokeSessions logs a user out everywhere.
func (c *Client) RevokeSessions(ctx context.Context, user string) error {
	return c.act(ctx, http.MethodPost, path("users", user, "sessions", "revoke"))
}

// Members lists the people who have a role on a cluster. Filter: q.
func (c *Client) Members(ctx context.Context, cluster string, f Filter) iter.Seq2[wire.Member, error] {
	return list[wire.Member](ctx, c, path("clusters", cluster, "members"), f)
}

// Invites lists a cluster's pending invitations. Filter: q.
func (c *Client) Invites(ctx context.Context, cluster string, f Filter) iter.Seq2[wire.Invite, error] {
	return list[wire.Invite](ctx, c, path("clusters", cluster, "invites"), f)
}

// Invite invites someone to a cluster.
func (c *Client) Invite(ctx context.Context, cluster string, in wire.InviteCreate) (wire.Invite, error) {
	out, err := call[wire.Invite](ctx, c, http.MethodPost, path("clusters", cluster, "invites"), in)
	c.resolve(out.Link)
	return out, err
}

// SetMember replaces the roles that a user of the tenant has on a cluster.
func (c *Client) SetMember(ctx context.Context, cluster string, in wire.MemberGrant) (wire.Member, error) {
	return call[wire.Member](ctx, c, http.MethodPost, path("clusters", cluster, "members"), in)
}

// RemoveMember removes a user's roles on a cluster.
func (c *Client) RemoveMember(ctx context.Context, cluster, user string) error {
	return c.act(ctx, http.MethodDelete, path("clusters", cluster, "members", user))
}

// OffboardMember is [Client.RemoveMember], and returns the API keys that the user created. They keep working, unless revokeKeys is set.
func (c *Client) OffboardMember(ctx context.Context, cluster, user string, revokeKeys bool) (wire.MemberRemoval, error) {
	target := path("clusters", cluster, "members", user)
	if revokeKeys {
		target += "?revoke_keys=true"
	}
	return call[wire.MemberRemoval](ctx, c, http.MethodDelete, target, nil)
}

// resolve completes a link from a gateway that does not know its public address.
func (c *Client) resolve(link *wire.Link) {
	if link != nil && strings.HasPrefix(link.URL, "/") {
		link.URL = c.base + link.URL
	}
}
