package worker

import (
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
)

// The other tests of the worker are in cmd/queenctl. This one sets the age of an outage, which they would have to wait for.
func TestLongOutageFailsNoJob(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
		rw.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer server.Close()
	u, err := url.Parse(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	e := NewEndpoint(EndpointOptions{URL: u, Dial: new(net.Dialer).DialContext, Log: slog.New(slog.DiscardHandler)}).(*endpoint)
	e.outage.confirm("first")
	e.outage.since = time.Now().Add(-time.Hour)
	paused := false
	result := e.run(t.Context(), &client.Message{DeliveryAttempt: 2 * maxReleasedAttempt}, func(error) { paused = true })
	if !errors.Is(result, errGiveBack) || !paused {
		t.Errorf("the result is %q, and paused is %t", result, paused)
	}
}
