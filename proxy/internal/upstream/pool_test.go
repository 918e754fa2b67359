package upstream

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/queengate/queengate/plans"
)

func addressesOf(p *Pool) []string {
	var out []string
	for _, b := range p.Brokers() {
		out = append(out, b.Address)
	}
	return out
}

func TestDNSEndpointExpandsToAllAddresses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		type finding struct {
			addresses []string
			err       error
		}
		var now atomic.Pointer[finding]
		now.Store(&finding{})
		ps := NewPools(slog.New(slog.DiscardHandler), Config{ProbeInterval: time.Second}, NewTokens(nil))
		ps.probe = func(*Broker, probe) probeResult { return probeResult{responded: true, ok: true} }
		ps.checkKey = func(*Broker) {}
		ps.lookup = func(_ context.Context, host string) ([]string, error) {
			if host != "brokers.local" {
				t.Errorf("looked up %s", host)
			}
			f := now.Load()
			return f.addresses, f.err
		}
		snapshot := func(url string) *plans.Snapshot {
			return plans.NewSnapshot(plans.Contents{Cells: []*plans.Cell{{Slug: "c1", BaseURL: url}}})
		}
		snap := snapshot("http://10.9.9.9:1,dns+http://brokers.local:6632")
		p, err := ps.Get(snap, "c1")
		if err != nil {
			t.Fatal(err)
		}
		check := func(when string, want ...string) {
			t.Helper()
			synctest.Wait()
			if got := addressesOf(p); !slices.Equal(got, want) {
				t.Errorf("%s: %v, want %v", when, got, want)
			}
		}
		check("before it is known", "10.9.9.9:1", "brokers.local:6632")
		fixed := p.Brokers()[0]
		for _, step := range []struct {
			when  string
			found []string
			err   error
			want  []string
		}{
			{"two", []string{"10.0.0.2", "10.0.0.1"}, nil, []string{"10.0.0.1:6632", "10.0.0.2:6632", "10.9.9.9:1"}},
			{"the resolver is away", nil, errors.New("away"), []string{"10.0.0.1:6632", "10.0.0.2:6632", "10.9.9.9:1"}},
			{"it knows nothing", nil, nil, []string{"10.0.0.1:6632", "10.0.0.2:6632", "10.9.9.9:1"}},
			{"another one", []string{"10.0.0.2", "10.0.0.3"}, nil, []string{"10.0.0.2:6632", "10.0.0.3:6632", "10.9.9.9:1"}},
		} {
			changes := p.Changes()
			before := addressesOf(p)
			now.Store(&finding{step.found, step.err})
			time.Sleep(resolveInterval)
			check(step.when, step.want...)
			select {
			case <-changes:
			default:
				if !slices.Equal(before, step.want) {
					t.Errorf("%s: nobody is told", step.when)
				}
			}
		}
		if p.Brokers()[2] != fixed {
			t.Error("a broker that stays is another one")
		}
		ps.Update(nil, snapshot("dns+http://brokers.local:6632"))
		check("an address less", "10.0.0.2:6632", "10.0.0.3:6632")
		now.Store(&finding{err: &net.DNSError{IsNotFound: true}})
		p.Brokers()[0].rejection.Store(new(errors.New("another cell's broker")))
		time.Sleep(resolveInterval)
		check("a deleted name keeps only the broker that serves", "10.0.0.3:6632")
		ps.Close()
	})
}

func TestBrokerAddresses(t *testing.T) {
	t.Parallel()
	for list, want := range map[string]string{
		"http://a:1":                "a:1",
		"http://a:1/, http://b:2":   "a:1 b:2",
		"http://a http://[::1]:2":   "a:80 [::1]:2",
		"http://a:1,http://a:1":     "a:1",
		"dns+http://a:1,http://a:1": "dns a:1 a:1",
		"unix:/run/b.sock,http://a": "/run/b.sock a:80",
		"unix:/a.sock unix:/a.sock": "/a.sock",
		"unix:a.sock":               "",
		"unix:":                     "",
		"":                          "",
		"https://a:1":               "",
		"dns+https://a:1":           "",
		"http://":                   "",
		"http://a:1/path":           "",
		"http://u@a:1":              "",
		"a:1":                       "",
	} {
		endpoints, err := ParseEndpoints(list)
		var got []string
		for _, e := range endpoints {
			if e.expand {
				got = append(got, "dns")
			}
			got = append(got, e.Address())
		}
		if (err != nil) != (want == "") || strings.Join(got, " ") != want {
			t.Errorf("%q: got %v, %v", list, got, err)
		}
	}
}
