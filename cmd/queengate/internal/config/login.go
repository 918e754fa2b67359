package config

import (
	"time"

	"github.com/queengate/queengate/controlplane/login"
	"github.com/queengate/queengate/internal/settings/conf"
)

// Login holds the login, oidc and smtp sections.
type Login struct {
	login.Config
	ClientSecret, SMTPPassword conf.Secret
	MaxClusters                int
}

func defaultLogin() Login {
	return Login{Config: login.Config{SessionTTL: login.DefaultSessionTTL, SMTP: login.SMTP{TLS: "starttls"}}, MaxClusters: 3}
}

func (c *Config) declareLogin(s *conf.Set) {
	l := &c.Login
	s.Section("login", "Logins. See docs/operations/logins.md.", "up", "gateway")
	s.String(&l.PublicURL, "public_url", "Address at which browsers reach the gateway, such as https://queues.example.com. Links point to it. Required for single sign-on and email.")
	s.Duration(&l.SessionTTL, "session_ttl", "How long a login lasts.", time.Second, 30*24*time.Hour)
	s.List(&l.SignUpPlans, "signup_plans", "Codes of the plans on which anyone with a verified email address can create a tenant. Without any, sign-up is off. Needs email or single sign-on.")
	conf.Int(s, &l.MaxClusters, "max_clusters", "Owners can create clusters until their tenant has this many. A tenant's own max_clusters replaces it.", 1, 1000)
	s.String(&l.PaymentURL, "payment_url", "Your payment page. With one, a priced plan starts only for a tenant that has an external_id. See docs/operations/billing.md.")
	s.String(&l.SupportURL, "support_url", "Where tenants reach you, as an https or mailto URL. The dashboard links to it, also when a tenant is suspended.")
	s.String(&l.TermsURL, "terms_url", "Your terms of service. Sign-up links to them, and records the URL in the audit log.")

	s.Section("oidc", "Single sign-on. Register login.public_url + /auth/oidc/callback as the redirect URI.", "up", "gateway")
	s.String(&l.OIDC.Issuer, "issuer", "Issuer URL of the OpenID Connect provider; without one, single sign-on is off.")
	s.String(&l.OIDC.ClientID, "client_id", "Client id at the OpenID Connect provider.")
	s.Secret(&l.ClientSecret, "client_secret", "Client secret at the OpenID Connect provider; none for a public client.")
	s.String(&l.OIDC.Name, "name", "Name of the provider on the login page.")
	s.Bool(&l.OIDC.TrustEmail, "trust_email", "Accept email addresses that the provider does not mark as verified. Only for a provider at which users cannot choose their address.")

	s.Section("smtp", "Email. Without it, invitation and reset links are shown to the admin who creates them.", "up", "gateway")
	s.String(&l.SMTP.Addr, "addr", "Mail server as host:port.")
	s.String(&l.SMTP.From, "from", "Sender address of emails.")
	s.String(&l.SMTP.Username, "username", "User name, if the mail server requires authentication.")
	s.Secret(&l.SMTPPassword, "password", "Password for smtp.username.")
	s.Enum(&l.SMTP.TLS, "tls", "Encryption: required STARTTLS (port 587), TLS from the start (port 465), or none, even for the password.", []string{"starttls", "implicit", "off"})
	s.Text(&l.SMTP.CA, "ca", "CA certificates to trust for the mail server instead of the system's, as PEM text.")
	s.Check(func() error { return c.LoginOptions().Validate() })
}

// LoginOptions returns the settings of dashboard logins, with their secrets revealed.
func (c *Config) LoginOptions() login.Config {
	l := c.Login.Config
	l.SharedHosts, l.OIDC.ClientSecret, l.SMTP.Password = c.Gateway.SharedHosts, c.Login.ClientSecret.Reveal(), c.Login.SMTPPassword.Reveal()
	return l
}
