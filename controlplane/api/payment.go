package control

import (
	"cmp"
	"net/url"
	"time"

	"github.com/queengate/queengate/controlplane/payment"
	"github.com/queengate/queengate/wire"
)

func paymentRoutes() []route {
	return []route{
		{
			method: "POST", console: "/payment-link", role: roleBilling, readOnly: true, whileSuspended: true, withoutCluster: true,
			summary: "Get a link to the operator's payment page", handler: withBody(createPaymentLink),
		},
		{
			method: "POST", admin: "/payment-tokens/verify", scope: scopeTenants, readOnly: true,
			summary: "Find out which tenant a link to the payment page is for", handler: withBody(verifyPaymentToken),
		},
	}
}

var errNoPaymentPage = wire.Errorf(wire.Conflict, "no payment page is configured")

func createPaymentLink(c *call, in wire.PaymentLinkCreate) (link wire.PaymentLink, err error) {
	if c.api.opts.Payment == nil {
		return link, errNoPaymentPage
	}
	link.ExpiresAt = time.Now().Add(payment.TTL).UTC().Truncate(time.Second)
	link.URL, err = c.api.opts.Payment.Link(payment.Visit{
		Tenant: c.tenant, User: c.caller.user, Return: c.api.opts.DashboardURL + cmp.Or(in.Next, "billing"), Expires: link.ExpiresAt,
	})
	return link, err
}

func verifyPaymentToken(c *call, in wire.PaymentToken) (out wire.PaymentVisit, _ error) {
	if c.api.opts.Payment == nil {
		return out, errNoPaymentPage
	}
	visit, err := c.api.opts.Payment.Read(in.Token, time.Now())
	if err != nil {
		return out, badField("token", "%v", err)
	}
	// The user may have lost their rights since.
	out, err = one[wire.PaymentVisit](c, "token", `SELECT to_json(t) AS tenant, u.email FROM (`+selectTenants+`) t, queengate.users u
		WHERE t.id = $1 AND u.id = $2 AND t.status <> 'deleting' AND (u.is_operator OR u.tenant_id = t.id AND queengate.manages_billing(u.id))`, visit.Tenant, visit.User)
	if isNotFound(err) {
		err = badField("token", "%v", payment.ErrInvalidToken)
	}
	out.ReturnURL = visit.Return
	return out, err
}

// addPaymentLink replaces a refusal that asks an operator for an external id by one that sends a tenant to the payment page.
func (c *call) addPaymentLink(err error) error {
	if !c.console || wire.AsError(err).Code != wire.PaymentRequired {
		return err
	}
	next := "organization"
	if cluster := c.api.opts.Cache.Snapshot().ClusterByID(c.cluster); cluster != nil && c.route.role != roleOwner {
		next = "billing?cluster=" + url.QueryEscape(cluster.Slug)
	}
	link, err := createPaymentLink(c, wire.PaymentLinkCreate{Next: next})
	if err != nil {
		return err
	}
	return &wire.Error{Code: wire.PaymentRequired, Members: string(wire.AppendString([]byte(`"payment_url":`), link.URL))}
}
