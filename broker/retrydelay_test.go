package broker

import (
	"slices"
	"strings"
	"testing"
)

type configured struct {
	Options  struct{ RetryBackoffMs, RetryBackoffMaxMs int }
	Warnings []string
}

func TestConfigureWarnsAboutIgnoredOptions(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	for options, want := range map[string][]string{
		`{}`: nil,
		`{"retryDelay":0,"priority":0,"maxSize":0,"ttl":null}`:  nil,
		`{"retryDelay":1000,"priority":-1,"maxSize":5,"ttl":9}`: {"retryDelay", "priority", "maxSize", "ttl"},
	} {
		got := decode[configured](t, w.do("POST", "/api/v1/configure", `{"queue":"q","mode":"merge","options":`+options+`}`).want(t, 200))
		if got.Options.RetryBackoffMs != 0 || !slices.EqualFunc(got.Warnings, want, strings.HasPrefix) {
			t.Errorf("%s: got %+v, want no backoff and warnings about %v", options, got, want)
		}
	}
}

func TestEnforcedRetryDelayIsAFixedBackoff(t *testing.T) {
	t.Parallel()
	w := setup(t, func(c *Config) { c.EnforceRetryDelay = true })
	for _, step := range []struct {
		options   string
		base, max int
	}{
		{`{}`, 0, 0}, // the default of 1000 is not enforced
		{`{"retryDelay":5000}`, 5000, 5000},
		{`{"leaseTime":10}`, 5000, 5000},
		{`{"retryDelay":null}`, 0, 0},
		{`{"retryDelay":5000,"retryBackoffMs":100}`, 100, 0},
		{`{"retryDelay":0}`, 0, 0},
	} {
		got := decode[configured](t, w.do("POST", "/api/v1/configure", `{"queue":"q","mode":"merge","options":`+step.options+`}`).want(t, 200))
		if got.Options.RetryBackoffMs != step.base || got.Options.RetryBackoffMaxMs != step.max || got.Warnings != nil {
			t.Errorf("%s: got %+v, want a backoff of %d to %d", step.options, got, step.base, step.max)
		}
	}
	w.do("POST", "/api/v1/configure", `{"queue":"q","options":{"retryDelay":86400001}}`).want(t, 400)
}
