package worker

import (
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
func TestLongOutageFailsJobsOnlyIfTheHandlerMayBeItsCause(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
		rw.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer server.Close()
	u, err := url.Parse(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		age       time.Duration
		expect    int
		headWorks bool
		fails     bool
	}{
		"short":              {age: time.Minute},
		"long":               {age: time.Hour, fails: true},
		"long with --expect": {age: time.Hour, expect: http.StatusNoContent},
		"long after a HEAD":  {age: time.Hour, headWorks: true},
	} {
		o := EndpointOptions{URL: u, Expect: c.expect, Dial: new(net.Dialer).DialContext, Log: slog.New(slog.DiscardHandler)}
		e := NewEndpoint(o).(*endpoint)
		e.outage.since, e.outage.headWorks = time.Now().Add(-c.age), c.headWorks
		paused := false
		result := e.run(t.Context(), &client.Message{DeliveryAttempt: 2 * maxReleasedAttempt}, func(error) { paused = true })
		if failed := result.Error() == "HTTP 503"; failed != c.fails || !paused {
			t.Errorf("%s: the result is %q, and paused is %t", name, result, paused)
		}
	}
}
