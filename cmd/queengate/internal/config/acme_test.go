package config

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/queengate/queengate/plans"
)

// loadACME loads a domain, an email address and further variables. Nothing is started.
func loadACME(variables string) (*Config, error) {
	var environ []string
	for _, v := range strings.Fields("GATEWAY_DOMAINS=Queues.Example. ACME_EMAIL=ops@queues.example " + variables) {
		environ = append(environ, "QUEENGATE_"+v)
	}
	c := defaults()
	_, err := settings(c).Load("up", nil, environ, io.Discard, nil)
	return c, err
}

func TestACMESettingsAreRefusedWithTheirCause(t *testing.T) {
	t.Parallel()
	for variables, want := range map[string]string{
		"ACME_EMAIL=nobody":                "acme.email",
		"ACME_CA=http://ca.example":        "acme.ca",
		"ACME_CA_ROOT=text":                "acme.ca_root",
		"ACME_EAB_HMAC_KEY=s3cret":         "both or neither",
		"ACME_STORAGE_KEYS=s3cret":         "acme.storage_keys[0]",
		"ACME_CHALLENGES=dns-01":           "acme.dns_provider",
		"ACME_CHALLENGES=http-01 HTTP=off": "acme.challenges",
		"ACME_RESOLVERS=ns.example":        "acme.resolvers",
		"ACME_HOSTS=https://a.example":     "acme.hosts",
		"ACME_DNS_PROVIDER=cloudflare":     "acme.cloudflare_token",
		"ACME_DNS_PROVIDER=rfc2136":        "acme.rfc2136_secret",
		"ACME_CLOUDFLARE_TOKEN=s3cret":     "acme.dns_provider",
		"GATEWAY_DOMAINS=localhost":        "gateway.domains",
		"HTTPS=off":                        "https = off",
	} {
		if _, err := loadACME(variables); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: got %v, want %q and no secret", variables, err, want)
		}
	}
}

func TestACMEOrdersOnlyNamesThatNothingElseCovers(t *testing.T) {
	t.Parallel()
	snap := plans.NewSnapshot(plans.Contents{Clusters: []*plans.Cluster{{Slug: "a"}, {Slug: "file"}}})
	for variables, want := range map[string]string{
		"":                         "[queues.example app.queues.example a.queues.example]",
		"ACME_HOSTS=other.example": "[other.example a.queues.example]",
		"ACME_DNS_PROVIDER=cloudflare ACME_CLOUDFLARE_TOKEN=t": "[*.queues.example queues.example]",
	} {
		c, err := loadACME("GATEWAY_SHARED_HOSTS=localhost,::1,10.0.0.1,gateway.ns.svc,queues.example,app.queues.example " + variables)
		if err != nil {
			t.Fatal(err)
		}
		var names []string
		for _, s := range c.ACMESubjects(snap, func(name string) bool { return name == "file.queues.example" }) {
			names = append(names, s.Name)
		}
		if fmt.Sprint(names) != want {
			t.Errorf("%s: got %v, want %s", variables, names, want)
		}
	}
}
