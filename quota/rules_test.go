package quota

import (
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// ruleWith returns the account of an issuer's named rule.
func ruleWith(name string, edits ...func(*plans.KeyLimits)) *plans.Key {
	account := keyWith(edits...)
	account.PublicID, account.OfRule = "corp/"+name, true
	return account
}

// byRules is the request of a token that matches these rules.
func byRules(req *Request, rules ...*plans.Key) *Request {
	req.Key, req.OtherKeys = rules[0], rules[1:]
	return req
}

// flushRefunds waits until Redis, if there is one, has all refunds.
func flushRefunds(g ledgerUnderTest) {
	if limiter := g.(*Limiter); limiter.fleet() != nil {
		heard(limiter)
	}
}

func TestTokenPaysEveryRuleOrNone(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		for tight := range 3 {
			c := clusterWith(messageRate(1, 10))
			rules := []*plans.Key{ruleWith("a", keyMessages(1, 6)), ruleWith("b", keyMessages(1, 6)), ruleWith("c", keyMessages(1, 6))}
			rules[tight] = ruleWith("tight", keyMessages(1, 4))
			g.Settle(admit(t, g, c, byRules(push(4), rules...), start), Outcome{}, start)
			for range 5 {
				err := refused(t, g, c, byRules(push(1), rules...), start, wire.RateLimited, plans.LimitKeyMessages)
				if !strings.Contains(err.Text(), "the rule corp/tight's message rate of 1 per second") {
					t.Fatalf("the refusal does not name the rule: %v", err)
				}
				flushRefunds(g)
			}
			// The other rules and the cluster have paid for four messages, once.
			for _, other := range []*plans.Key{rules[(tight+1)%3], rules[(tight+2)%3]} {
				admit(t, g, c, byRules(push(2), other), start)
				_ = refused(t, g, c, byRules(push(1), other), start, wire.RateLimited, plans.LimitKeyMessages)
			}
			admit(t, g, c, push(2), start)
			_ = refused(t, g, c, push(1), start, wire.RateLimited, plans.LimitMessages)
		}
	})
}

func TestEveryRuleIsRefunded(t *testing.T) {
	conform(t, func(t *testing.T, g ledgerUnderTest, _ *fakeLister) {
		c := clusterWith(messageRate(1, 3))
		rules := []*plans.Key{ruleWith("a", keyRequests(1, 1)), ruleWith("b", keyRequests(1, 1)), ruleWith("c", keyMessages(1, 3))}
		other := admit(t, g, c, push(3), start)
		_ = refused(t, g, c, byRules(push(3), rules...), start, wire.RateLimited, plans.LimitMessages)
		g.Refund(other, start)
		for range 3 {
			flushRefunds(g)
			a := admit(t, g, c, byRules(push(3), rules...), start)
			g.Refund(a, start)
			g.Refund(a, start)
		}
		flushRefunds(g)
		g.Settle(admit(t, g, c, byRules(push(3), rules...), start), Outcome{}, start)
		_ = refused(t, g, c, byRules(pop(), rules[1]), start, wire.RateLimited, plans.LimitKeyRequests)
		if open := g.(*Limiter).shard(c.ID).all()[c.ID].acc.open; open != 0 {
			t.Errorf("%d admissions are still open", open)
		}
	})
}

func TestRulesAreSharedByTheFleet(t *testing.T) {
	eachFleet(t, false, func(t *testing.T, r *fleetRun) {
		c := clusterWith(requestRate(1000, 2000))
		own, shared := ruleWith("own", keyRequests(1, 100)), ruleWith("shared", keyRequests(1, 8))
		for i := range 4 {
			admit(t, r.limiters[i%len(r.limiters)], c, byRules(pop(), own, shared), start)
			admit(t, r.limiters[(i+1)%len(r.limiters)], c, byRules(pop(), shared), start)
		}
		for _, g := range r.limiters {
			_ = refused(t, g, c, byRules(pop(), own, shared), start, wire.RateLimited, plans.LimitKeyRequests)
		}
	})
}

// The second rule is exhausted for one second, and the first for two.
func TestRequestWaitsForEachRule(t *testing.T) {
	conform(t, func(t *testing.T, ledger ledgerUnderTest, _ *fakeLister) {
		g := ledger.(*Limiter)
		for _, patience := range []time.Duration{0, 5 * time.Second} { // it retries, or is delayed at the gateway
			c := clusterWith(maxDelay(patience))
			rules := []*plans.Key{ruleWith("slow", keyMessages(2, 4)), ruleWith("fast", keyMessages(4, 4))}
			admit(t, g, c, byRules(push(4), rules...), start)
			req := byRules(push(4), rules...)
			req.Fingerprint, req.DelayUntil = 1, start.Add(patience)
			now := start
			for {
				_, report, err := g.Admit(c, req, now)
				flushRefunds(g)
				if err == nil {
					break
				}
				if delayed := report.Delay != nil; delayed != (patience > 0) || now.Sub(start) > 3*time.Second {
					t.Fatalf("with a delay of %v, after %v: %v", patience, now.Sub(start), err)
				}
				wait := err.RetryAfter
				if req.Delay = report.Delay; req.Delay != nil {
					wait = req.Delay.Sleep
				}
				now = now.Add(wait)
			}
			if waited := now.Sub(start); waited < 2*time.Second {
				t.Errorf("with a delay of %v, the request passed after %v", patience, waited)
			}
		}
	})
}
