package login

import (
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

// linkTenantSSO starts a flow whose callback links an account to the identity that the provider then names.
func (c *call) linkTenantSSO(in wire.SSOLink) (out wire.SSORedirect, err error) {
	var p tenantProvider
	var flow tenantFlow
	next := dashboardPath
	if in.Token == "" {
		next += "account"
		p, flow, err = c.linkOwnAccount()
	} else {
		p, flow, err = c.linkWithToken(in.Token)
	}
	if err == nil { // fresh, because the browser may still have someone else's session at the provider
		out.URL, err = c.beginTenantFlow(p, flow, next, true)
	}
	return out, err
}

func (c *call) linkOwnAccount() (p tenantProvider, flow tenantFlow, err error) {
	s, err := c.authenticate(c.r)
	if err == nil {
		p, err = c.providerOfUser(s.Account.ID)
	}
	if err == nil {
		err = s.requireFresh()
	}
	return p, tenantFlow{Session: s.ID, User: s.Account.ID}, err
}

// linkWithToken refuses early what link_sso_identity would refuse after the login at the provider.
func (c *call) linkWithToken(token string) (p tenantProvider, flow tenantFlow, err error) {
	link, err := c.findLink(token, "")
	if err != nil {
		return p, flow, err
	}
	if link.HasAccount {
		return p, flow, wire.Errorf(wire.Conflict, "this address has an account; accept the invitation with its password")
	}
	if p, err = c.providerOfLink(token); err != nil {
		return p, flow, err
	}
	flow.LinkHash = Token(token).Hash()
	user, err := value[uuid.NullUUID](c.ctx, c.db, `SELECT user_id FROM queengate.valid_sso_link($1)`, flow.LinkHash)
	flow.User = user.UUID
	return p, flow, err
}

// mailSSOLink mails a link to the address that an unknown subject claims, if issue_sso_link allows one.
func (c *call) mailSSOLink(p tenantProvider, claimedEmail func() (string, error)) error {
	if c.opts.SMTP.Addr == "" {
		return nil
	}
	claimed, err := claimedEmail()
	var email string
	if err == nil {
		if email, err = parse.Email(claimed); err != nil {
			err = publicError("the provider sent no valid claim email, so an unlinked person was mailed no link")
		}
	}
	if err != nil {
		c.recordProviderError(p, err)
		return nil
	}
	token := NewToken()
	info, err := value[wire.LinkInfo](c.ctx, c.db, `SELECT to_jsonb(l) || jsonb_build_object('tenant_sso', true, 'cluster_slug', c.slug,
			'tenant_slug', (SELECT slug FROM queengate.tenants WHERE id = $1),
			'kind', CASE WHEN l.user_id IS NULL THEN $5 ELSE $6 END)
		FROM queengate.issue_sso_link($1, $2, $3, $4) l LEFT JOIN queengate.clusters c ON c.id = l.cluster_id`,
		p.TenantID, email, token.Hash(), ResetTTL, kindInvite, kindForgot)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	} else if err != nil {
		return err
	}
	return c.queueLink(c.ctx, token, info)
}
