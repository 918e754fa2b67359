package control

import (
	"cmp"
	"errors"
	"net/http"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/controlplane/login"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

func inviteRoutes() []route {
	return under("/clusters/{cluster}", scopeUsers, roleAdmin, []route{
		{
			method: "GET", console: "/invites", summary: "List pending invitations", query: paged("q"), keyScope: "members",
			handler: noBody(listInvites),
		},
		{
			method: "POST", console: "/invites", summary: "Invite a member", status: http.StatusCreated, keyScope: "members",
			handler: withBody(createInvite),
		},
		{method: "DELETE", console: "/invites/{invite}", summary: "Revoke an invitation", handler: noBody(revokeInvite)},
	})
}

const selectInvites = "SELECT id, email, role, 'pending' AS status, created_at, expires_at FROM "

func listInvites(c *call) (wire.List[wire.Invite], error) {
	return list[wire.Invite](c, listing{
		sql:  selectInvites + "queengate.login_links l WHERE cluster_id = $1 AND queengate.link_usable(l)",
		args: []any{c.cluster}, key: "email", search: "email",
	})
}

func revokeInvite(c *call) (wire.OK, error) {
	return c.act("SELECT queengate.revoke_invite($1, $2)", c.cluster, asID(c.r.PathValue("invite")))
}

func createInvite(c *call, in wire.InviteCreate) (wire.Invite, error) {
	ttl := cmp.Or(time.Duration(in.TTL)*time.Second, login.InviteTTL)
	user, err := findUser(c, in.Email)
	switch {
	case isNotFound(err):
	case err != nil:
		return wire.Invite{}, err
	case c.inTenant(user):
		return inviteTenantUser(c, user, in.Role, ttl)
	case c.caller.has(scopeUsers):
		if free, err := value[bool](c, "", "SELECT queengate.may_change_tenant($1)", user.ID); err != nil || !free {
			return wire.Invite{}, cmp.Or[error](err, fieldError(wire.Conflict, "email", "this address has an account outside the tenant, with rights there"))
		}
	}
	// A tenant's admin gets the same response for an outside account as for a new address. accept_invite decides whether it can join.
	email, err := parse.Email(in.Email)
	if err != nil {
		return wire.Invite{}, badField("email", "%v", err)
	}
	return issueInvite(c, email, in.Role, ttl)
}

// inviteTenantUser gives the role to an existing user of the tenant, with a link if the user cannot log in yet.
func inviteTenantUser(c *call, user wire.User, role string, ttl time.Duration) (out wire.Invite, err error) {
	// If someone else may know the password, the user must also show this invitation's link.
	if safe, err := value[bool](c, "", "SELECT queengate.grant_is_safe($1, $2, $3)", user.ID, c.cluster, role); err != nil {
		return out, err
	} else if !safe {
		return issueInvite(c, user.Email, role, ttl)
	}
	canLogIn := user.HasLocalPassword || user.SSOLinked
	if _, err := findMember(c, user.ID); err == nil && canLogIn {
		return out, fieldError(wire.Conflict, "email", "already a member of this cluster")
	} else if err != nil && !isNotFound(err) {
		return out, err
	}
	out = wire.Invite{Email: user.Email, Role: role, Status: "added"}
	if _, err := setMemberRoles(c, user.ID, []string{role}); err != nil {
		return out, err
	}
	if err := c.exec("", "SELECT queengate.adopt_first_admin($1, $2)", c.tenant, user.ID); err != nil || canLogIn {
		return out, err
	}
	if out.Link, err = issueReset(c, user.ID, ttl); errors.Is(err, errResetForbidden) {
		return out, nil
	}
	return out, err
}

func issueInvite(c *call, email, role string, ttl time.Duration) (wire.Invite, error) {
	token := login.NewToken()
	invite, err := one[wire.Invite](c, "invitation", selectInvites+"queengate.issue_invite($1, $2, $3, $4, $5, $6, $7)",
		c.cluster, email, role, token.Hash(), ttl, optionalID(c.caller.user), optionalID(c.caller.key))
	if err != nil {
		return invite, err
	}
	slug, err := value[string](c, "", "SELECT slug FROM queengate.cluster($1)", c.cluster)
	if err != nil {
		return invite, err
	}
	invite.Link, err = deliver(c, token, wire.LinkInfo{Kind: "invite", Email: invite.Email, ClusterSlug: slug, Role: role, ExpiresAt: invite.ExpiresAt})
	return invite, err
}

var errResetForbidden = wire.Errorf(wire.Forbidden, "this account has rights that you lack; ask an operator to reset its password")

func issueReset(c *call, user string, ttl time.Duration) (*wire.Link, error) {
	allowed, err := value[bool](c, "", "SELECT $3 AND NOT queengate.is_operator($2) OR queengate.may_reset($1, $2)",
		c.caller.user, user, c.caller.has(scopeUsers))
	if err != nil {
		return nil, err
	} else if !allowed && !c.caller.has(scopeAll) {
		return nil, errResetForbidden
	}
	token := login.NewToken()
	info, err := one[wire.LinkInfo](c, "user", "SELECT 'reset' AS kind, email, expires_at FROM queengate.issue_reset($1, $2, $3, $4, $5)",
		user, token.Hash(), ttl, optionalID(c.caller.user), optionalID(c.caller.key))
	if err != nil {
		return nil, err
	}
	return deliver(c, token, info)
}

// deliver returns a link that is filled in after the commit, because mailing it is slow and cannot be rolled back.
func deliver(c *call, token login.Token, info wire.LinkInfo) (*wire.Link, error) {
	if c.api.opts.Login.SendsMail() && !c.caller.has(scopeUsers) {
		if err := reserveMail(c, info); err != nil {
			return nil, err
		}
	}
	err := c.db.QueryRow(c.ctx, `SELECT coalesce(queengate.link_issuer(l), ''), coalesce(t.slug::text, '') FROM queengate.login_links l
		LEFT JOIN queengate.clusters c ON c.id = l.cluster_id LEFT JOIN queengate.users u ON u.id = l.user_id
		LEFT JOIN queengate.tenants t ON t.id = coalesce(c.tenant_id, u.tenant_id) WHERE l.token_hash = $1`,
		token.Hash()).Scan(&info.IssuedBy, &info.TenantSlug)
	if err != nil {
		return nil, err
	}
	link := &wire.Link{ExpiresAt: info.ExpiresAt}
	c.afterCommit(func() { *link = c.api.opts.Login.Deliver(c.r, token, info) })
	return link, nil
}

// reserveMail counts an email that a tenant admin causes. Over a limit it refuses the link instead of showing it, which would
// let the admin register someone else's address.
func reserveMail(c *call, info wire.LinkInfo) error {
	var tenant, address time.Duration
	err := c.db.QueryRow(c.ctx, "SELECT queengate.reserve_tenant_mail($1), queengate.reserve_address_mail($2, $3)",
		c.tenant, info.Kind, info.Email).Scan(&tenant, &address)
	switch {
	case tenant > 0:
		return &wire.Error{Code: wire.RateLimited, RetryAfter: tenant, Detail: "the tenant has used its daily allowance of emails; try again tomorrow, or ask the operator to send the link"}
	case address > 0:
		return &wire.Error{Code: wire.RateLimited, RetryAfter: address, Detail: "this address was sent too many links; try again in an hour"}
	}
	return err
}

func optionalID(id uuid.UUID) uuid.NullUUID { return uuid.NullUUID{UUID: id, Valid: id != uuid.Nil} }
