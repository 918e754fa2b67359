package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/client/control"
)

// target says which service to call and with which keys. A context is a target saved under a name.
type target struct {
	URL         string `yaml:"url,omitempty"`
	Key         string `yaml:"key,omitempty"`
	OperatorKey string `yaml:"operator_key,omitempty"`
	AdminURL    string `yaml:"admin_url,omitempty"`
	CAFile      string `yaml:"ca_file,omitempty"`
}

// setting is a field of a target as a global flag and an environment variable.
type setting struct {
	value      *string
	flag, help string
}

func (s setting) variable() string {
	return "QUEENCTL_" + strings.ToUpper(strings.ReplaceAll(s.flag, "-", "_"))
}

func (t *target) settings() []setting {
	return []setting{
		{&t.URL, "url", "`address` of the gateway"},
		{&t.Key, "key", "API `key` of a cluster"},
		{&t.OperatorKey, "operator-key", "`key` for the admin API"},
		{&t.AdminURL, "admin-url", "`address` of the admin API, if it differs from --url"},
		{&t.CAFile, "ca-file", "PEM `file` of a private certificate authority"},
	}
}

// override returns t with the global flags and the environment applied.
func (a *app) override(t target) target {
	flags := a.overrides.settings()
	for i, s := range t.settings() {
		*s.value = strings.TrimSpace(cmp.Or(*flags[i].value, a.getenv(s.variable()), *s.value))
	}
	return t
}

func (t *target) validate() error {
	if t.URL == "" && t.AdminURL == "" {
		return errors.New("no server is set: pass --url, or save a context with 'queenctl context import' or 'queenctl context set'")
	}
	for name, address := range map[string]string{"url": t.URL, "admin_url": t.AdminURL} {
		if address == "" {
			continue
		}
		u, err := url.Parse(address)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || u.RequestURI() != "/" {
			return fmt.Errorf("%s must have the form https://host[:port] or http://host[:port]", name)
		}
	}
	return nil
}

// target resolves flags, environment and context, in that order of precedence.
func (a *app) target() (target, error) {
	t, name := a.override(target{}), cmp.Or(a.contextName, a.getenv("QUEENCTL_CONTEXT"))
	// An explicit address bypasses the current context, whose keys must not be sent to another server by accident.
	if name != "" || t.URL == "" && t.AdminURL == "" {
		cfg, err := a.loadConfig()
		if err != nil {
			return t, err
		}
		if name = cmp.Or(name, cfg.Current); name != "" {
			if err := cfg.require(name); err != nil {
				return t, err
			}
			t = a.override(cfg.Contexts[name])
		}
	}
	return t, t.validate()
}

// newTransport returns a transport that, like curl and browsers, treats <cluster>.localhost as localhost (RFC 6761).
func newTransport() *http.Transport {
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.MaxIdleConnsPerHost = t.MaxIdleConns
	dial := t.DialContext
	t.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if host, port, err := net.SplitHostPort(addr); err == nil && strings.HasSuffix(strings.ToLower(host), ".localhost") {
			addr = net.JoinHostPort("localhost", port)
		}
		return dial(ctx, network, addr)
	}
	return t
}

// connect resolves the target and returns an HTTP client that trusts its certificate authority.
func (a *app) connect() (target, *http.Client, error) {
	t, err := a.target()
	transport := newTransport()
	if err != nil || t.CAFile == "" {
		return t, &http.Client{Transport: transport}, err
	}
	pem, err := os.ReadFile(t.CAFile)
	if err != nil {
		return t, nil, fmt.Errorf("ca_file: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		return t, nil, fmt.Errorf("ca_file: %s contains no PEM certificate", t.CAFile)
	}
	transport.TLSClientConfig = &tls.Config{RootCAs: roots}
	return t, &http.Client{Transport: transport}, nil
}

// data returns the client for a cluster's queues. It may lack a key, since a standalone broker needs none.
func (a *app) data() (*client.Client, error) {
	t, h, err := a.connect()
	if err != nil {
		return nil, err
	}
	if t.URL == "" || t.Key == "" && t.OperatorKey != "" {
		return nil, errors.New("this command needs --url and a cluster's API key (--key); 'queenctl keys create' makes one")
	}
	// Rate limits are waited out for as long as they last, so that a large push runs at the speed of the plan.
	return client.New(client.Options{URLs: []string{t.URL}, Key: t.Key, HTTPClient: h, Retry: client.Retry{Refusals: -1}})
}

// admin returns the client for the admin API.
func (a *app) admin() (*control.Client, error) {
	t, h, err := a.connect()
	if err != nil {
		return nil, err
	}
	if t.OperatorKey == "" {
		return nil, errors.New("this command needs an operator key: pass --operator-key or save it with 'queenctl context set'")
	}
	return control.New(control.Options{URL: cmp.Or(t.AdminURL, t.URL), Key: t.OperatorKey, HTTPClient: h})
}
