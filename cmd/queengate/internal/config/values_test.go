package config

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestSettingsReadUnitsAndHostNames(t *testing.T) {
	t.Parallel()
	c := defaults()
	_, err := settings(c).Load("up", nil, []string{
		"QUEENGATE_LOGIN_SESSION_TTL=7d", "QUEENGATE_GATEWAY_DRAIN_TIME=1.500s", "QUEENGATE_GATEWAY_MAX_BODY_BYTES=32 MiB",
		"QUEENGATE_GATEWAY_MAX_CONNS=10k", "QUEENGATE_BROKER_MEMORY_MB=2GiB", "QUEENGATE_BROKER_DEDUP_CACHE_MB=-1",
		"QUEENGATE_GATEWAY_DOMAINS=*.W.example", "QUEENGATE_GATEWAY_SHARED_HOSTS=Bücher.example.,app_gateway,[::1]",
	}, io.Discard, nil)
	if err != nil {
		t.Fatal(err)
	}
	g := c.Gateway
	if c.LoginOptions().SessionTTL != 7*24*time.Hour || g.DrainTime != 1500*time.Millisecond || g.MaxBodyBytes != 32<<20 || g.MaxConns != 10_000 ||
		c.Broker.MemoryMB != 2048 || !slices.Equal(g.Domains, []string{"w.example"}) ||
		!slices.Equal(g.SharedHosts, []string{"xn--bcher-kva.example", "app_gateway", "::1"}) {
		t.Errorf("got session TTL %v, memory %d, gateway %+v", c.LoginOptions().SessionTTL, c.Broker.MemoryMB, g)
	}
}

func TestAPastedSettingsFileIsRefused(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"```yaml\nhttp: off\n```\n":              "cannot start any token",
		"http: off\nhttps:\u00a0off\nops: off\n": "line 2: could not find expected ':'",
	} {
		file := filepath.Join(t.TempDir(), "settings.yaml")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := settings(defaults()).Load("up", []string{"--config", file}, nil, io.Discard, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want an error with %q", text, err, want)
		}
	}
}

func TestAnUnreadableSettingIsRefusedWithItsCause(t *testing.T) {
	t.Parallel()
	for variable, want := range map[string]string{
		"GATEWAY_SHARED_HOSTS=a.example,https://b.example": `gateway.shared_hosts = a.example,https://b.example: "https://b.example": want a host name`,
		"GATEWAY_SHARED_HOSTS=b.example:8443":              "not a URL, port",
		"GATEWAY_DOMAINS=10.0.0.1":                         "gateway.domains",
		"LOGIN_SESSION_TTL=1 month":                        "units: ms, s, m, h, d, w",
		"LOGIN_SESSION_TTL=3600":                           "has no unit",
		"LOGIN_SESSION_TTL=31d":                            "want 1s..30d",
		"GATEWAY_MAX_CONNS=1,5":                            "ambiguous",
	} {
		_, err := settings(defaults()).Load("up", nil, []string{"QUEENGATE_" + variable}, io.Discard, nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", variable, err, want)
		}
	}
}

func TestDefaultDrainDelayLeavesEveryDrainTimeValid(t *testing.T) {
	t.Parallel()
	for drainTime, want := range map[string]time.Duration{"25s": 2 * time.Second, "79s": time.Second, "80s": 0} {
		c := defaults()
		_, err := settings(c).Load("up", nil, []string{"QUEENGATE_GATEWAY_DRAIN_TIME=" + drainTime}, io.Discard, nil)
		if err != nil || c.Gateway.DrainDelay != want {
			t.Errorf("drain_time %s: got the delay %v and %v, want %v", drainTime, c.Gateway.DrainDelay, err, want)
		}
	}
}
