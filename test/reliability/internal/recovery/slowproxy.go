package recovery

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"time"
)

// startSlowProxy puts a proxy between the workers and HAProxy. It forwards requests at once, and responses after r.responseDelay.
func (r *run) startSlowProxy() (stop func()) {
	server := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite:   func(req *httputil.ProxyRequest) { req.SetURL(&url.URL{Scheme: "http", Host: r.lab.Balancer.Addr}) },
		Transport: r.http.Transport,
		ErrorLog:  r.log,
		ModifyResponse: func(res *http.Response) error {
			ctx := res.Request.Context()
			if sleep(ctx, time.Duration(r.responseDelay.Load())); ctx.Err() != nil {
				r.log.Printf("%s abandoned the response to %s", res.Request.UserAgent(), res.Request.URL.Path)
			}
			return nil
		},
	})
	r.workerURL = server.URL
	return server.Close
}
