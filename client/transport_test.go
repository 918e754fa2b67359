package client

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"
)

// An HTTP/2 connection with an open poll is not idle, so closing idle connections would not replace it.
func TestTimeoutReplacesAnHTTP2Connection(t *testing.T) {
	t.Parallel()
	var silent atomic.Value // the address of the first connection
	polling := make(chan struct{})
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if silent.CompareAndSwap(nil, r.RemoteAddr) {
			close(polling)
		}
		if silent.Load() == r.RemoteAddr {
			<-r.Context().Done()
		}
		fmt.Fprintf(w, `{"success":%t}`, r.ProtoMajor == 2)
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	c, _ := start(t, nil, func(o *Options) { o.URLs, o.HTTPClient, o.Timeout = []string{server.URL}, nil, time.Second })
	defer c.Close()
	c.poolTemplate.TLSClientConfig = server.Client().Transport.(*http.Transport).TLSClientConfig
	c.http.Load().Transport = c.poolTemplate.Clone()

	go func() { _, _ = c.Pop(t.Context(), "q", PopOptions{Wait: time.Hour}) }()
	<-polling
	if _, err := c.Extend(t.Context(), "lease", 0); err != nil {
		t.Error(err)
	}
}
