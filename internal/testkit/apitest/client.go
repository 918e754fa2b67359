// Package apitest is the tests' HTTP client for brokers and gateways. It shares no code with the server or the Go SDK, and never
// retries, so tests see exactly what was sent.
package apitest

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"testing"
)

// Client sends requests to one server.
type Client struct {
	URL     string
	HTTP    *http.Client
	Options []Option // applied to every request, in order
}

// An Option changes a request.
type Option = func(*http.Request)

// Headers adds headers, given as pairs of name and value.
func Headers(pairs ...string) Option {
	return func(r *http.Request) {
		for i := 0; i < len(pairs); i += 2 {
			r.Header.Add(pairs[i], pairs[i+1])
		}
	}
}

// Response is an HTTP response with its whole body.
type Response struct {
	Status int
	Header http.Header
	Body   []byte
	Close  bool // the server closes the connection
}

// Try sends a request. A body that is not nil, a string or []byte is encoded as JSON.
func (c Client) Try(ctx context.Context, method, path string, body any) (_ Response, err error) {
	var text []byte
	switch b := body.(type) {
	case nil:
	case string:
		text = []byte(b)
	case []byte:
		text = b
	default:
		if text, err = json.Marshal(b); err != nil {
			return Response{}, err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, c.URL+path, bytes.NewReader(text))
	if err != nil {
		return Response{}, err
	}
	for _, option := range c.Options {
		option(req)
	}
	resp, err := c.HTTP.Do(req)
	if err != nil {
		return Response{}, err
	}
	defer resp.Body.Close()
	text, err = io.ReadAll(resp.Body)
	return Response{resp.StatusCode, resp.Header, text, resp.Close}, err
}

// Do is Try for a request that must get a response.
func (c Client) Do(t testing.TB, method, path string, body any) Response {
	t.Helper()
	r, err := c.Try(context.Background(), method, path, body)
	if err != nil {
		t.Fatalf("%s %s: %v", method, path, err)
	}
	return r
}

// Decode parses JSON, or fails the test.
func Decode[T any](t testing.TB, text []byte) (v T) {
	t.Helper()
	if err := json.Unmarshal(text, &v); err != nil {
		t.Fatalf("decode %q: %v", text, err)
	}
	return v
}
