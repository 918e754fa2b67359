package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/settings/textfile"
	"github.com/queengate/queengate/internal/version"
)

// target says which service to call and with which keys. A context is a target saved under a name.
type target struct {
	URL         string `yaml:"url,omitempty"`
	Key         string `yaml:"key,omitempty"`
	KeyFile     string `yaml:"key_file,omitempty"`
	Cluster     string `yaml:"cluster,omitempty"`
	OperatorKey string `yaml:"operator_key,omitempty"`
	AdminURL    string `yaml:"admin_url,omitempty"`
	CAFile      string `yaml:"ca_file,omitempty"`
}

// setting is a field of a target as an environment variable and, if it has a help text, a global flag.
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
		{&t.Key, "key", "API `key` or token of a cluster"},
		{&t.KeyFile, "key-file", "`file` with the API key or token, read again when it changes"},
		{&t.Cluster, "cluster", ""}, // several commands have a --cluster of their own
		{&t.OperatorKey, "operator-key", "`key` for the admin API"},
		{&t.AdminURL, "admin-url", "`address` of the admin API, if it differs from --url"},
		{&t.CAFile, "ca-file", "PEM `file` of a private certificate authority"},
	}
}

// with returns t with the fields that are set in overrides replaced.
func (t target) with(overrides target) target {
	if overrides.hasKey() {
		t.Key, t.KeyFile = "", ""
	}
	given := overrides.settings()
	for i, s := range t.settings() {
		*s.value = strings.TrimSpace(cmp.Or(*given[i].value, *s.value))
	}
	return t
}

func (a *app) fromEnvironment() (t target) {
	for _, s := range t.settings() {
		*s.value = strings.TrimSpace(a.getenv(s.variable()))
	}
	return t
}

// variables lists the environment variables of the fields that are set.
func (t target) variables() string {
	var names []string
	for _, s := range t.settings() {
		if *s.value != "" {
			names = append(names, s.variable())
		}
	}
	return strings.Join(names, ", ")
}

func (t target) hasKey() bool { return t.Key != "" || t.KeyFile != "" }

func (t target) hasAddress() bool { return t.URL != "" || t.AdminURL != "" }

// contradicts reports whether both targets have addresses, and these do not show that they mean the same service.
func (t target) contradicts(other target) bool {
	same := func(a, b string) bool {
		return a != "" && strings.EqualFold(strings.TrimSuffix(a, "/"), strings.TrimSuffix(b, "/"))
	}
	differ := func(a, b string) bool { return a != "" && b != "" && !same(a, b) }
	shared := same(t.URL, other.URL) || same(cmp.Or(t.AdminURL, t.URL), cmp.Or(other.AdminURL, other.URL))
	return t.hasAddress() && other.hasAddress() && (!shared || differ(t.URL, other.URL) || differ(t.AdminURL, other.AdminURL))
}

func (t *target) validate() error {
	if t.URL == "" && t.AdminURL == "" {
		return errors.New("no server is set: pass --url, or save a context with 'queenctl context import' or 'queenctl context set'")
	}
	if t.Key != "" && t.KeyFile != "" {
		return errors.New("set either a key (--key, QUEENCTL_KEY) or a key file (--key-file, QUEENCTL_KEY_FILE), not both")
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

// target resolves flags, environment and context, in that order of precedence. But a variable never sends a command to
// another server than the one that the command line names.
func (a *app) target() (target, error) {
	flags, env := a.overrides, a.fromEnvironment()
	name := cmp.Or(a.contextName, a.getenv("QUEENCTL_CONTEXT"))
	var saved target
	// An explicit address bypasses the current context, whose keys must not be sent to another server by accident.
	if name != "" || !env.with(flags).hasAddress() {
		cfg, err := a.loadConfig()
		if err != nil {
			return target{}, err
		}
		if name = cmp.Or(name, cfg.current()); name != "" {
			if err := cfg.require(name); err != nil {
				return target{}, err
			}
			saved = cfg.Contexts[name]
		}
	}
	if saved.with(flags).contradicts(env) && a.contextName != "" {
		a.noteOnce("Ignoring %s, set for another server than --context %s.", env.variables(), name)
		env = target{}
	} else if saved.contradicts(env) && !flags.hasAddress() {
		return target{}, fmt.Errorf("QUEENCTL_CONTEXT names another server than %s: unset one of them, or pass --context", env.variables())
	}
	t := saved.with(env)
	if a.contextName == "" && flags.AdminURL == "" && t.AdminURL != "" && t.contradicts(flags) {
		a.noteOnce("Ignoring the admin API at %s (QUEENCTL_ADMIN_URL or QUEENCTL_CONTEXT), because --url names another server.", t.AdminURL)
		t.AdminURL = ""
	}
	t = t.with(flags)
	return t, t.validate()
}

// noteOnce is notef for target, which a command may call several times.
func (a *app) noteOnce(format string, args ...any) {
	a.targetNote.Do(func() { a.notef(format, args...) })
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
	pem, err := textfile.Read(t.CAFile)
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

// readKey sets t.Key to the present contents of the key file, if there is one. a.keyFile then gives later ones.
func (a *app) readKey(t *target) (err error) {
	if t.KeyFile == "" {
		return nil
	}
	if a.keyFile == nil {
		if a.keyFile, err = openKeyFile(t.KeyFile); err != nil {
			return err
		}
	}
	t.Key, err = a.keyFile.current(context.Background())
	return err
}

// data returns the client for a cluster's queues. It may lack a key, since a standalone broker needs none.
func (a *app) data() (*client.Client, error) {
	o, err := a.dataOptions()
	if err != nil {
		return nil, err
	}
	return client.New(o)
}

func (a *app) dataOptions() (client.Options, error) {
	t, h, err := a.connect()
	if err != nil {
		return client.Options{}, err
	}
	if t.URL == "" || !t.hasKey() && t.OperatorKey != "" {
		return client.Options{}, errors.New("this command needs --url and a cluster's API key (--key) or token; " +
			"'queenctl keys create' makes a key")
	}
	if err := a.readKey(&t); err != nil {
		return client.Options{}, err
	}
	return a.clientOptions(t, h), nil
}

// clientOptions takes a target that has been through readKey.
func (a *app) clientOptions(t target, h *http.Client) client.Options {
	o := client.Options{
		URLs: []string{t.URL}, Key: t.Key, Cluster: t.Cluster, HTTPClient: h, WaitOut: a.waitOut(),
		UserAgent: "queenctl/" + version.String(),
		Retry:     client.Retry{Attempts: 4, Refusals: -1}, // a wrong URL should fail in seconds
		Logger:    slog.New(warningPrinter{a}),
	}
	if t.KeyFile != "" {
		o.Token, o.OnTokenRefused = a.keyFile.current, a.keyFile.refused
	}
	return o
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
	return control.New(control.Options{URL: cmp.Or(t.AdminURL, t.URL), Key: t.OperatorKey, HTTPClient: h, OnWarning: a.warnOnce()})
}

// adminOrTenant is admin for the commands that also work with a cluster's API key. An operator key takes precedence.
func (a *app) adminOrTenant() (*control.Client, error) { return a.controlClient(false) }

// controlClient is adminOrTenant, and may accept a token too. The console takes tokens only on the routes that apply needs.
func (a *app) controlClient(takesToken bool) (*control.Client, error) {
	t, h, err := a.connect()
	switch {
	case err != nil || t.OperatorKey != "":
		return a.admin()
	case t.URL == "" || !t.hasKey():
		return nil, errors.New("this command needs an operator key (--operator-key), or --url and a cluster's API key (--key)")
	}
	if err := a.readKey(&t); err != nil {
		return nil, err
	}
	switch isToken := strings.Count(t.Key, ".") == 2; {
	case isToken && !takesToken:
		return nil, errors.New("this command needs an API key or an operator key: no rule for tokens can grant its scope")
	case !isToken && !strings.HasPrefix(t.Key, "qk_"):
		return nil, errors.New("the key (--key, --key-file, their variables or the context) is malformed: " +
			"it must start with qk_ or be a JWT; an operator key goes in --operator-key")
	}
	o := control.Options{URL: t.URL, Key: t.Key, Cluster: t.Cluster, HTTPClient: h, OnWarning: a.warnOnce()}
	if t.KeyFile != "" {
		o.Token = a.keyFile.current
	}
	return control.New(o)
}
