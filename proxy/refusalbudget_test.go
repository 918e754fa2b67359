package proxy

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/plans"
)

// requestRate gives the cluster a request rate with a burst of one second.
func requestRate(perSecond float64) func(*world) {
	return func(w *world) {
		w.cluster.Limits.RequestsPerSecond, w.cluster.Limits.RequestsBurst = &perSecond, &perSecond
	}
}

func TestSmallRefusalsWithinTheRequestRateAreNeverDelayed(t *testing.T) {
	t.Parallel()
	push := func(w *world) string { return w.push(aPush) }
	withToken := func(w *world) string { return strings.Replace(push(w), w.key, w.token(w.cluster.ID), 1) }
	for name, c := range map[string]struct {
		contents func(*world)
		request  func(*world) string
		status   int
	}{
		"payload":               {func(w *world) { w.cluster.Limits.MaxPayloadBytes = one(int64(1)) }, push, 413},
		"a closed connection":   {func(w *world) { w.cluster.Limits.MaxBodyBytes = one(int64(1)) }, push, 413},
		"suspended":             {func(w *world) { w.cluster.Status = plans.Suspended }, push, 403},
		"suspended, with a JWT": {func(w *world) { w.cluster.Status = plans.Suspended }, withToken, 403},
		"a JWT's role":          {func(w *world) { w.contents.Grants[0].Roles = []plans.Role{plans.RoleViewer} }, withToken, 403},
		"unknown route":         {func(*world) {}, func(w *world) string { return w.head("GET", "/api/v1/absent") }, 404},
		"invalid query":         {func(*world) {}, func(w *world) string { return w.head("GET", "/api/v1/pop/queue/q?batch=x") }, 400},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := setup(t, options{config: holding(time.Millisecond), contents: func(w *world) {
				requestRate(10)(w)
				c.contents(w)
			}})
			w.spendBudget()
			w.spendAddressBudget()
			for i := range 10 {
				if r := w.ask(c.request(w)); r.StatusCode != c.status || r.delay() != 0 {
					t.Fatalf("request %d: got %d with a stated delay of %v", i, r.StatusCode, r.delay())
				}
			}
		})
	}
}

func TestLargeRefusalsAndThoseBeyondTheRequestRateAreDelayed(t *testing.T) {
	t.Parallel()
	w := setup(t, options{config: holding(time.Second), contents: func(w *world) {
		w.cluster.Limits.RequestsPerSecond, w.cluster.Limits.RequestsBurst = one(1e-6), one(5.0)
	}})
	w.spendBudget()
	charge := func(bytes int) time.Duration {
		return w.gateway.chargeRefusal(&exchange{cluster: w.cluster, authorized: true}, bytes, false, 0)
	}
	if charge(fair.RefusalUnitBytes) == 0 {
		t.Error("a large refusal is not delayed")
	}
	for i := range 10 {
		if delay := charge(fair.RefusalUnitBytes - 1); (delay == 0) != (i < 5) {
			t.Errorf("with a burst of 5, small refusal %d is delayed by %v", i, delay)
		}
	}
}

func TestAConnectionIsChargedToTheBudget(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		contents       func(*world)
		opened, closes bool
		units          int
	}{
		"none":                         {nil, false, false, 1},
		"opened, without a rate":       {nil, true, false, 11},
		"opened, at 10 a second":       {requestRate(10), true, false, 11},
		"opened, at 60 a second":       {requestRate(60), true, false, 4},
		"opened, at 600 a second":      {requestRate(600), true, false, 1},
		"closed by us, at 60 a second": {requestRate(60), false, true, 11},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := setup(t, options{config: holding(time.Second), contents: c.contents})
			limiter := w.gateway.limiter
			// The budget is read at the time at which it was spent, so nothing has been refilled.
			at := time.Now()
			limiter.DelayRefusal(w.cluster, fair.RefusalBurst*3/4, 0, at)
			w.gateway.chargeRefusal(&exchange{cluster: w.cluster, authorized: true, firstOnConn: c.opened}, 0, c.closes, 0)
			left := 0
			for limiter.DelayRefusal(w.cluster, 1, time.Second, at) == 0 {
				left++
			}
			if units := fair.RefusalBurst/4 - left; units != c.units {
				t.Errorf("the refusal has cost %d units, want %d", units, c.units)
			}
		})
	}
}

func TestOneClientsErrorsDoNotDelayOthersAtItsAddress(t *testing.T) {
	t.Parallel()
	request := func(path, credential string) string {
		if credential != "" {
			credential = "Authorization: Bearer " + credential + "\r\n"
		}
		// The declared body, which never arrives, makes each refusal cost a twentieth of the budget.
		return "POST " + path + " HTTP/1.1\r\nHost: localhost\r\n" + credential + "Content-Length: 16000000\r\n\r\n"
	}
	const login, api = "/mounted/login", "/api/v1/push"
	for name, c := range map[string]struct {
		maxFailures  int
		noisy, quiet string
	}{
		"a throttled key and a login":        {1, request(api, "qk_revoked"), request(login, "")},
		"a throttled key and a wrong route":  {1, request(api, "qk_revoked"), request("/api/v1/absent", "qk_other")},
		"an unthrottled key and a login":     {0, request(api, "qk_revoked"), request(login, "")},
		"an unthrottled key and the console": {0, request(api, "qk_revoked"), request(login, "qk_other")},
		"a missing key and a login":          {1, request(api, ""), request(login, "")},
		"a key in the console and a login":   {1, request(login, "qk_revoked"), request(login, "")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := setup(t, options{
				config: func(config *Config) { config.MaxAuthFailures, config.RefusalHold = c.maxFailures, time.Millisecond },
				mounts: []Mount{{Prefix: "/mounted/", Handler: http.NotFoundHandler()}},
			})
			for range 50 {
				w.ask(c.noisy)
			}
			if r := w.ask(c.quiet); r.StatusCode < 400 || r.delay() != 0 {
				t.Errorf("got %d with a stated delay of %v", r.StatusCode, r.delay())
			}
		})
	}
}

func TestAnInvalidCredentialDoesNotSpendAClustersBudget(t *testing.T) {
	t.Parallel()
	w := setup(t, options{config: holding(time.Millisecond), contents: func(w *world) {
		w.contents.Keys[0].ExpiresAt = time.Now().Add(-time.Hour)
	}})
	w.spendBudget()
	for _, credential := range []string{w.key, w.token(w.other.ID), w.token(w.cluster.ID) + "x"} {
		r := w.ask(strings.Replace(w.head("GET", "/api/v1/absent"), w.key, credential, 1))
		if r.StatusCode != 404 || r.delay() != 0 {
			t.Errorf("got %d with a stated delay of %v", r.StatusCode, r.delay())
		}
	}
}
