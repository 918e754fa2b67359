package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/internal/wait"
)

const (
	// probeTimeout limits one request. /readyz gives its checks two seconds.
	probeTimeout  = 4 * time.Second
	probeInterval = 250 * time.Millisecond
	maxProbeBody  = 16 << 10
)

// runProbe requests /readyz of the process that runs with the same settings. It is the health check for containers, which
// have neither a shell nor curl.
func runProbe(ctx context.Context, in *invocation) error {
	var patience time.Duration
	c, err := in.load(func(fs *flag.FlagSet) {
		fs.Func("wait", "retry for this `duration` until the process is ready", func(text string) (err error) {
			patience, err = conf.ParseDuration(text)
			return err
		})
	})
	if err != nil {
		return err
	}
	if c.Ops == "" {
		return usageError{errors.New("ops = off: the probe needs the operators' port")}
	}
	host, port, err := net.SplitHostPort(c.Ops)
	if err != nil {
		return usageError{fmt.Errorf("ops: %w", err)}
	}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	target := url.URL{Scheme: "http", Host: net.JoinHostPort(host, port), Path: "/readyz"}
	for deadline := time.Now().Add(patience); ; {
		report, err := getReadiness(ctx, target.String())
		if err == nil {
			_, err = fmt.Fprintf(in.stdout, "%s\n", report)
			return err
		}
		if time.Now().After(deadline) || !wait.Sleep(ctx, probeInterval) {
			return fmt.Errorf("not ready: %w", err)
		}
	}
}

// getReadiness returns the body of a 200 response. Any other response is an error that includes the body.
func getReadiness(ctx context.Context, target string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return nil, err
	}
	// A bare transport ignores HTTP_PROXY and follows no redirects.
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return nil, fmt.Errorf("GET %s: %w", target, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxProbeBody))
	if err != nil {
		return nil, fmt.Errorf("GET %s: %w", target, err)
	}
	body = bytes.TrimSpace(body)
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET %s: %s: %s", target, resp.Status, body)
	}
	return body, nil
}
