package redispipe

import (
	"context"
	"crypto/tls"
	"net"
	"time"

	"github.com/queengate/queengate/internal/network/dnscache"
)

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// dialerOrDefault returns the application's dialer, or else one that works during a DNS outage. go-redis leaves TLS to
// any dialer that it is given.
func dialerOrDefault(custom dialFunc, config *tls.Config) dialFunc {
	if custom != nil {
		return custom
	}
	d := dnscache.Dialer{KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 30 * time.Second, Interval: 5 * time.Second, Count: 3}}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		conn, err := d.DialContext(ctx, network, address)
		if err != nil || config == nil {
			return conn, err
		}
		named := config.Clone()
		if host, _, err := net.SplitHostPort(address); err == nil && named.ServerName == "" {
			named.ServerName = host
		}
		secure := tls.Client(conn, named)
		if err := secure.HandshakeContext(ctx); err != nil {
			_ = conn.Close()
			return nil, err
		}
		return secure, nil
	}
}
