package main

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota"
)

// watch is an output that tells when it contains a text.
type watch struct {
	mu   sync.Mutex // guards text
	text strings.Builder
	want string
	seen chan struct{}
}

func (w *watch) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	before := strings.Contains(w.text.String(), w.want)
	w.text.Write(p)
	if !before && strings.Contains(w.text.String(), w.want) {
		close(w.seen)
	}
	return len(p), nil
}

func (w *watch) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.String()
}

// A gateway starts without Redis too, and says so; when Redis answers it decides with it.
func TestRedisIsShownAsItIs(t *testing.T) {
	t.Parallel()
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	free.Close()
	for rule, tc := range map[string]struct{ address, mode, want string }{
		"none":            {"", config.ModeAuto, "limits are kept in memory"},
		"not wanted":      {redistest.URL(t), config.ModeLocal, "limits are kept in memory"},
		"leases":          {redistest.URL(t), config.ModeAuto, "gateways lease their limits"},
		"exact":           {redistest.URL(t), config.ModeExact, "answers; it decides for"},
		"nobody is there": {"redis://" + free.Addr().String(), config.ModeLeased, "Redis is unavailable; this gateway enforces 1/"},
	} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			c, _ := config.New()
			c.Redis, c.Quota.Mode, c.Quota.Budget = conf.Secret(tc.address), tc.mode, time.Second
			o, err := c.FleetOptions()
			if err != nil {
				t.Fatal(err)
			}
			var options []quota.Option
			if o != nil {
				o.Prefix = "test:" + t.Name()
				options = append(options, quota.WithFleet(*o))
			}
			limiter := quota.NewLimiter(slog.New(slog.DiscardHandler), options...)
			ctx, stop := context.WithCancel(t.Context())
			stop() // it begins with a heartbeat, and takes leave
			if err := limiter.Run(ctx); err != nil {
				t.Error(err)
			}
			if fact, err := fleetHealth(limiter)(t.Context()); err != nil || !strings.Contains(fact, tc.want) {
				t.Errorf("got %q, %v, want %q", fact, err, tc.want)
			}
		})
	}
}

func TestKeysOfABootstrap(t *testing.T) {
	t.Parallel()
	if spec, err := parseKey("auditor=read:payload,produce"); err != nil || spec.Name != "auditor" || spec.Scopes != plans.ScopeReadPayload|plans.ScopeProduce {
		t.Errorf("%+v, %v", spec, err)
	}
	for _, text := range []string{"", "auditor", "=read", "auditor=", "auditor=write", "auditor=read,"} {
		if spec, err := parseKey(text); err == nil {
			t.Errorf("%q is %+v", text, spec)
		}
	}
}
