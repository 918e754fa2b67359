package bearer

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// FetchError is a failure of RoundTrip. Like the errors of Post, its text can be shown to whoever supplied the address.
type FetchError struct{ error }

// RoundTrip makes the Fetcher the transport of a library's HTTP client. It returns only responses with a bounded body, and no redirect,
// since the client would follow it.
func (f *Fetcher) RoundTrip(req *http.Request) (*http.Response, error) {
	client, err := f.clientFor(req.URL.String())
	if err != nil {
		return nil, FetchError{err}
	}
	resp, err := client.Transport.RoundTrip(req)
	if err != nil {
		return nil, FetchError{redact(err)}
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 == 3 {
		return nil, FetchError{fmt.Errorf("the response is a redirect (status %d), which is not followed", resp.StatusCode)}
	}
	if req.Method == http.MethodGet && resp.StatusCode != http.StatusOK { // a library would report it only together with the body
		return nil, FetchError{fmt.Errorf("status %d", resp.StatusCode)}
	}
	limit := maxSetBytes
	if strings.HasSuffix(req.URL.Path, discoveryPath) {
		limit = maxDiscoveryBytes
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, int64(limit)+1))
	if err != nil {
		return nil, FetchError{redact(err)}
	}
	if len(body) > limit {
		return nil, FetchError{fmt.Errorf("the response is longer than %d bytes", limit)}
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}
