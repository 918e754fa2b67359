//go:build system

package conformance

import (
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

// Scenarios of a client with a token function. An API key stands in for the valid token.

func tokenFunction(s *session) {
	s.client = fields{"key": nil, "keys": []string{"expiring", s.key}}
	s.inject("/push", 1, unavailable("none"))
	s.push("a")
	equal(s, "the first credential", s.requests("/push")[0].requestHeader.Get("Authorization"), "Bearer expiring")
	s.wantStored(s.queue, "a")
}

func tokenRenewedAfterRefusal(s *session) {
	s.client = fields{"key": nil, "keys": []string{"expired", s.key}, "retryMs": 0}
	s.push("a")
	equal(s, "the status of the first push", s.requests("/push")[0].status, http.StatusUnauthorized)
	s.wantStored(s.queue, "a")
}

func tokenRenewedOnce(s *session) {
	s.client = fields{"key": nil, "keys": []string{"first", "second", s.key}, "cluster": "orders"}
	s.inject("/push", always, func(x *exchange, _ func()) {
		x.respond(http.StatusUnauthorized, `{"error":"no","code":"unauthorized","reason":"audience","request_id":"injected"}`)
	})
	err := s.fail("push", fields{"items": items("a")}, "unauthorized", "none")
	equal(s, "whether the error shows the reason", strings.Contains(err.Message, "reason: audience"), true)
	equal(s, "the number of requests", len(s.requests("/push")), 2)
	equal(s, "the cluster", s.requests("/push")[1].requestHeader.Get("X-Queen-Act-Cluster"), "orders")
}

func tokenSharesRequests(s *session) {
	s.client = fields{"key": nil, "keys": []string{s.key}}
	pushesShareRequests(s)
	delayedAndUniquePushesShareRequests(s)
}

// First the gateway cannot fetch the provider's keys. Then the token is refused, and the client cannot fetch a new one.
func consumerOutlastsProviderOutage(s *session) {
	s.client = fields{"key": nil, "keys": []string{"expired", "expired", "expired", "", "", s.key}, "retryMs": 0}
	s.seed("p", "a")
	s.inject("/pop", 2, refuse(http.StatusServiceUnavailable, "keys_unavailable", 50*time.Millisecond))
	s.inject("/ack", 2, refuse(http.StatusServiceUnavailable, "keys_unavailable", 50*time.Millisecond))
	c := s.consume(nil)
	c.expect("a", 1).complete()
	s.wantDrained()
	c.stop()
}

// The function returns the same token throughout, as when the gateway has yet to fetch the provider's new signing key.
func consumerOutlastsRefusedToken(s *session) {
	s.client = fields{"key": nil, "keys": []string{"rotated"}, "retryMs": 0}
	s.seed("p", "a")
	for _, path := range []string{"/pop", "/ack"} {
		var refused atomic.Bool
		s.inject(path, always, func(x *exchange, forward func()) {
			if refused.Swap(true) {
				x.requestHeader.Set("Authorization", "Bearer "+s.key)
			}
			forward()
		})
	}
	c := s.consume(fields{"leaseMs": hour})
	c.expect("a", 1).complete()
	s.wantDrained()
	c.stop()
	equal(s, "the status of the first poll", s.requests("/pop")[0].status, http.StatusUnauthorized)
	equal(s, "the status of the first ack", s.requests("/ack")[0].status, http.StatusUnauthorized)
}

func refusedKeyEndsConsumer(s *session) {
	s.client = fields{"key": nil, "keys": []string{"qk_test_" + strings.Repeat("A", 43)}}
	equal(s, "whether the consumer has failed", s.consume(nil).wait(nil) != nil, true)
	equal(s, "the number of polls", len(s.requests("/pop")), 1)
}
