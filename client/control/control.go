// Package control is a Go client for Queengate's admin API: plans, tenants, clusters, keys, users, cells and the audit
// log. Request and response bodies are the types of package wire. Tenants and clusters are named by slug or id, users by
// email address or id, and keys by public id or id.
//
// Applications should use this package to administer the service, and package client to use queues.
//
// With a cluster's API key instead of an operator key, only [Client.EffectiveLimits] and the methods for refusals, findings, API keys,
// members, webhooks, the audit log, usage reports and billing work. The last six need a scope of their own. The cluster is the
// key's own, and may be given as "". The tenant must be "". With a token of the tenant's own issuer, only
// [Client.EffectiveLimits] works.
//
// A call that gets no response, a 429 or a 502 to 504 is tried up to three times. Writes carry an Idempotency-Key, so
// a retry never applies a change twice.
package control

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/queengate/queengate/wire"
)

const (
	maxAttempts      = 3
	attemptTimeout   = 30 * time.Second
	retryPause       = 250 * time.Millisecond
	maxResponseBytes = 64 << 20
)

// Options are the settings of a [Client].
type Options struct {
	URL        string       // of a gateway's shared host or admin listener, without a path
	Key        string       // an operator key, qa_…, an API key, qk_…, or a token
	Cluster    string       // the slug or id for calls that name none; a token needs it on a shared host
	HTTPClient *http.Client // nil means the default; redirects are never followed

	// Token, if set, replaces Key with a cluster's API key or token that may change. It is called for every request. After
	// a 401, the request is repeated once if it returns another.
	Token func(ctx context.Context) (string, error)

	// OnWarning, if set, receives the server's warnings about requests that succeeded, such as a setting without effect.
	OnWarning func(text string)
}

// Client calls the admin API. It is safe for concurrent use.
type Client struct {
	http      http.Client
	base, key string
	cluster   string
	token     func(context.Context) (string, error)
	onWarning func(string)
}

// New returns a client without contacting the server.
func New(o Options) (*Client, error) {
	u, err := url.Parse(o.URL)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || u.RequestURI() != "/" {
		return nil, errors.New("control: URL: want http(s)://host[:port]")
	}
	c := &Client{http: *cmp.Or(o.HTTPClient, http.DefaultClient), base: u.Scheme + "://" + u.Host}
	c.key, c.cluster, c.token, c.onWarning = o.Key, o.Cluster, o.Token, o.OnWarning
	c.http.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return c, nil
}

// Error is an error response of the API.
type Error struct {
	Status    int       `json:"-"`
	Code      wire.Code `json:"code"`
	Reason    string    `json:"reason"` // refines Code, such as "expired" for a refused token
	Message   string    `json:"error"`
	Field     string    `json:"field"` // the invalid field, such as limits.max_queues, if any
	RequestID string    `json:"request_id"`
	DocsURL   string    `json:"-"` // where the gateway's manual explains Code; "" if the response has no link

	retryAfter time.Duration
}

// Error returns the status, code and message in one line.
func (e *Error) Error() string {
	text := strings.TrimSpace(fmt.Sprintf("%d %s", e.Status, e.Code)) + ": " + cmp.Or(e.Message, http.StatusText(e.Status))
	if e.Reason != "" {
		text += " (reason: " + e.Reason + ")"
	}
	if !strings.Contains(e.Message, e.Field) {
		text += " (field " + e.Field + ")"
	}
	if e.RequestID != "" {
		text += " [request " + e.RequestID + "]"
	}
	if e.DocsURL != "" {
		text += " (see " + e.DocsURL + ")"
	}
	return text
}

// Filter narrows a list by the query parameters of its route, such as "status". Most lists take "q", a substring to
// search for. "limit" sets the page size. Empty values are ignored.
type Filter map[string]string

func (f Filter) values() url.Values {
	query := url.Values{}
	for name, value := range f {
		if value != "" {
			query.Set(name, value)
		}
	}
	return query
}

// Collect reads a whole list into a slice.
func Collect[T any](list iter.Seq2[T, error]) ([]T, error) {
	items := []T{}
	for item, err := range list {
		if err != nil {
			return nil, err
		}
		items = append(items, item)
	}
	return items, nil
}

// list fetches pages as the caller iterates. An error is the last element.
func list[T any](ctx context.Context, c *Client, path string, filter Filter) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		query := filter.values()
		for {
			page, err := call[wire.List[T]](ctx, c, http.MethodGet, strings.TrimSuffix(path+"?"+query.Encode(), "?"), nil)
			if err != nil {
				yield(*new(T), err)
				return
			}
			for _, item := range page.Items {
				if !yield(item, nil) {
					return
				}
			}
			if page.Next == "" {
				return
			}
			query.Set("after", page.Next)
		}
	}
}

// path joins and escapes segments.
func path(segments ...string) string {
	var b strings.Builder
	for _, s := range segments {
		b.WriteString("/" + url.PathEscape(s))
	}
	return b.String()
}

func call[T any](ctx context.Context, c *Client, method, path string, in any) (out T, err error) {
	_, err = c.do(ctx, request{method: method, path: path, in: in}, &out)
	return out, err
}

// act is call for routes without a body or a result.
func (c *Client) act(ctx context.Context, method, path string) error {
	_, err := call[struct{}](ctx, c, method, path, nil)
	return err
}

type request struct {
	method, path string
	in           any
	ifMatch      string
}

// do sends a request with retries, decodes the response into out and returns its ETag.
func (c *Client) do(ctx context.Context, r request, out any) (etag string, err error) {
	header := http.Header{}
	var body []byte
	if r.in != nil {
		if body, err = json.Marshal(r.in); err != nil {
			return "", err
		}
		header.Set("Content-Type", "application/json")
	}
	if r.method != http.MethodGet {
		header.Set("Idempotency-Key", rand.Text())
	}
	if r.ifMatch != "" {
		header.Set("If-Match", r.ifMatch)
	}
	address := c.address(r.path, header)
	for attempt := 1; ; attempt++ {
		req, err := http.NewRequestWithContext(ctx, r.method, address, bytes.NewReader(body))
		if err != nil {
			return "", err
		}
		req.Header = header.Clone()
		if etag, err = c.sendWithCredential(req, out); err == nil || attempt == maxAttempts {
			return etag, err
		}
		wait := retryPause * time.Duration(attempt)
		if e, ok := errors.AsType[*Error](err); ok {
			temporary := e.Status == http.StatusTooManyRequests || e.Status >= http.StatusBadGateway && e.Status <= http.StatusGatewayTimeout
			if wait = max(wait, e.retryAfter); !temporary || wait > attemptTimeout {
				return "", err
			}
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return "", err
		}
	}
}

// address returns the URL of a path of the admin API. A cluster's key or token gets the console's counterpart, which names
// the cluster in a header.
func (c *Client) address(path string, header http.Header) string {
	cluster, route := consoleRoute(path)
	if route == "" || !c.isTenant() {
		return c.base + wire.AdminPrefix + path
	}
	if cluster = cmp.Or(cluster, c.cluster); cluster != "" {
		header.Set(wire.HeaderActCluster, cluster)
	}
	if route == "effective" {
		route = "limits"
	}
	return c.base + wire.ConsolePrefix + "/" + route
}

// isTenant reports whether the credential is a cluster's API key or a JWT.
func (c *Client) isTenant() bool {
	return c.token != nil || strings.HasPrefix(c.key, "qk_") || !strings.HasPrefix(c.key, "qa_") && strings.Count(c.key, ".") == 2
}

// consoleRoute splits a path of the admin API into the cluster that it names and the console's route, which is "" if there is none.
func consoleRoute(path string) (cluster, route string) {
	if below, ok := strings.CutPrefix(path, "/clusters/"); ok {
		cluster, route, _ = strings.Cut(below, "/")
		return cluster, route
	}
	route, rawQuery, _ := strings.Cut(path[1:], "?")
	switch collection, _, _ := strings.Cut(route, "/"); collection {
	case "audit", "usage", "statements", "cost", "refusals", "findings":
		query, _ := url.ParseQuery(rawQuery) // this package has encoded it
		cluster = query.Get("cluster")
		if collection != "audit" { // there it also filters, since a key may read other clusters' entries
			query.Del("cluster")
		}
		return cluster, route + "?" + query.Encode()
	}
	return "", ""
}

// sendWithCredential sends req, and repeats it once after a 401 if the token has changed meanwhile.
func (c *Client) sendWithCredential(req *http.Request, out any) (etag string, err error) {
	key := c.key
	if c.token != nil {
		if key, err = c.token(req.Context()); err != nil {
			return "", fmt.Errorf("get a token: %w", err)
		}
	}
	req.Header.Set("Authorization", "Bearer "+key)
	etag, err = c.send(req, out)
	refusal, ok := errors.AsType[*Error](err)
	if !ok || refusal.Status != http.StatusUnauthorized || c.token == nil {
		return etag, err
	}
	renewed, err := c.token(req.Context())
	switch {
	case err != nil:
		return "", fmt.Errorf("get a token: %w", err)
	case renewed == key:
		return "", refusal
	}
	req = req.Clone(req.Context())
	req.Header.Set("Authorization", "Bearer "+renewed)
	if req.Body, err = req.GetBody(); err != nil {
		return "", err
	}
	return c.send(req, out)
}

func (c *Client) send(req *http.Request, out any) (etag string, err error) {
	ctx, cancel := context.WithTimeout(req.Context(), attemptTimeout)
	defer cancel()
	resp, err := c.http.Do(req.WithContext(ctx))
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if c.onWarning != nil {
		for _, text := range wire.ParseWarnings(resp.Header.Get(wire.HeaderWarning)) {
			c.onWarning(text)
		}
	}
	body := json.NewDecoder(io.LimitReader(resp.Body, maxResponseBytes))
	if resp.StatusCode/100 != 2 {
		seconds, _ := strconv.Atoi(resp.Header.Get(wire.HeaderRetryAfter))
		e := &Error{Status: resp.StatusCode, retryAfter: time.Duration(seconds) * time.Second}
		envelope := struct {
			*Error
			Docs string `json:"docs"`
		}{Error: e}
		_ = body.Decode(&envelope) // a load balancer's error page leaves just the status
		if strings.HasPrefix(envelope.Docs, "/docs/") {
			e.DocsURL = c.base + envelope.Docs
		}
		return "", e
	}
	if raw, ok := out.(*[]byte); ok {
		*raw, err = io.ReadAll(http.MaxBytesReader(nil, resp.Body, maxResponseBytes))
		return "", err
	}
	if err := body.Decode(out); err != nil {
		return "", fmt.Errorf("%s %s: invalid response: %w", req.Method, req.URL.Path, err)
	}
	return resp.Header.Get("ETag"), nil
}
