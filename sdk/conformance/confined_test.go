//go:build system

package conformance

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/internal/testkit/sdkdriver"
	"github.com/queengate/queengate/internal/testkit/tokentest"
	"github.com/queengate/queengate/wire"
)

// confinedUser has characters that a path must escape.
const confinedUser = "auth0|ann/1"

// confine moves the session to a new tenant, and gives the SDK a token for the partition confinedUser of the session's queue.
func (s *session) confine(group string) {
	s.Helper()
	slug := fmt.Sprint("confined-", serial.Add(1))
	var tenant struct {
		Key string `json:"api_key"`
	}
	s.server.admin(s.T, "/bootstrap", fields{"tenant_slug": slug, "plan": "sdk", "cell": "local"}, &tenant)
	provider, err := tokentest.New()
	equal(s, "the error of the provider", err, nil)
	token, err := provider.TokenWith(time.Hour, fields{"sub": confinedUser})
	equal(s, "the error of the token", err, nil)
	issuer := provider.Config("")
	issuer.Rules = []wire.ClaimRule{{
		Claim: "sub", Prefix: "auth0|", Scopes: []string{"produce", "consume"}, PartitionClaim: "sub", Group: group,
		Only: &wire.Restriction{Produce: []string{s.queue}, Consume: []string{s.queue}},
	}}
	err = s.server.request(s.Context(), s.server.operator, "PUT", "/api/admin/v1/tenants/"+slug+"/issuers/app", issuer, nil)
	equal(s, "the error of the issuer", err, nil)
	s.server.newKey(s.T, fields{}) // once the gateway knows a later key, it knows the issuer
	s.key, s.client = tenant.Key, fields{"key": token, "cluster": slug}
}

func (s *session) ackWasRefused(code wire.Code) bool {
	return slices.ContainsFunc(s.requests("/ack"), func(x exchange) bool { return strings.Contains(x.response, string(code)) })
}

// confinedToken has a producer and a consumer on their defaults meet the ordinary events that resemble a foreign request: a lost pop,
// a failure, a lost ack, and a partition that is deleted under a lease.
func confinedToken(group string, unordered bool) func(*session) {
	return func(s *session) {
		s.confine(group)
		s.api("POST", "/configure", fields{"queue": s.queue, "options": fields{"unordered": unordered, "leaseTime": 3600}}, nil)
		s.seed("bob", "for bob")
		pushed := do[[]sdkdriver.Result](s, "push", fields{"items": []fields{{"data": 1, "transactionId": "a"}}})
		equal(s, "the statuses", statuses(pushed), []string{"queued"})
		s.fail("push", fields{"items": []fields{{"data": 1, "partition": "bob"}}}, "forbidden", "none")

		var lostID atomic.Value
		s.inject("/pop", always, func(x *exchange, forward func()) {
			id := x.requestHeader.Get(wire.HeaderPopID)
			if lostID.Load() == id { // see pollResponseLost
				loseResponse(x, func() {})
				return
			}
			forward()
			if strings.Contains(x.response, `"transactionId":"a"`) && lostID.CompareAndSwap(nil, id) {
				loseResponse(x, func() {})
			}
		})
		options := fields{"partition": confinedUser}
		c := s.consumeWith(options)
		c.expect("a", 1).throw("try again")
		retried := c.expect("a", 2)
		s.inject("/ack", 1, loseResponse)
		retried.complete()
		s.await("the repeated ack", func() bool { return s.ackWasRefused(wire.InvalidLease) })

		s.seed(confinedUser, "b")
		cleared := c.expect("b", 1)
		s.api("DELETE", "/queues/"+s.queue+"/clear", nil, nil)
		cleared.complete()
		s.await("the ack of the deleted message", func() bool { return s.ackWasRefused(wire.PartitionNotFound) })
		s.seed(confinedUser, "c")
		c.expect("c", 1).complete()
		c.stop()

		options["leaseMs"] = 3000
		c = s.consumeWith(options)
		s.seed(confinedUser, "d")
		slow := c.expect("d", 1)
		s.awaitRenewals(1)
		slow.complete()
		c.stop()
		for _, x := range s.requests("/") {
			if x.status == http.StatusForbidden && !x.matches("/push") {
				s.Errorf("a request of the consumer was refused: %s", x.response)
			}
		}
		var depth struct{ Pending int }
		s.api("GET", "/resources/queues/"+s.queue+"/depth?group="+cmp.Or(group, wire.QueueModeGroup), nil, &depth)
		equal(s, "the messages left", depth.Pending, 0)
	}
}
