package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"

	"github.com/pires/go-proxyproto"
)

// listen opens a TCP port, or returns nil for an empty address. key names the setting in errors.
func listen(ctx context.Context, key, addr string) (net.Listener, error) {
	if addr == "" {
		return nil, nil
	}
	ln, err := (&net.ListenConfig{}).Listen(ctx, "tcp", addr)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("%s: another program listens on %s: stop it or choose another address", key, addr)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	return ln, nil
}

// maxSocketPath is the longest path of a Unix socket, in bytes.
const maxSocketPath = 107

// listenSocket opens a Unix socket that this user and group may use, or returns nil for an empty path. It replaces a socket
// left behind by a killed process.
func listenSocket(ctx context.Context, key, path string) (net.Listener, error) {
	if path == "" {
		return nil, nil
	}
	of := func(err error) error { return fmt.Errorf("%s: %w", key, err) }
	if len(path) > maxSocketPath {
		return nil, fmt.Errorf("%s: %s has %d bytes: the system wants at most %d", key, path, len(path), maxSocketPath)
	}
	ln, err := (&net.ListenConfig{}).Listen(ctx, "unix", path)
	if errors.Is(err, syscall.EADDRINUSE) {
		if st, statErr := os.Lstat(path); statErr != nil || st.Mode().Type() != os.ModeSocket {
			return nil, errors.Join(of(err), statErr) // a regular file also refuses connections, and must not be removed
		}
		c, dialled := (&net.Dialer{}).DialContext(ctx, "unix", path)
		if dialled == nil {
			return nil, errors.Join(fmt.Errorf("%s: another program listens on %s: stop it or choose another path", key, path), c.Close())
		}
		if !errors.Is(dialled, syscall.ECONNREFUSED) {
			return nil, of(err)
		}
		if err := os.Remove(path); err != nil {
			return nil, of(err)
		}
		ln, err = (&net.ListenConfig{}).Listen(ctx, "unix", path)
	}
	if err != nil {
		return nil, of(err)
	}
	if err := os.Chmod(path, 0o660); err != nil {
		return nil, errors.Join(of(err), ln.Close())
	}
	return ln, nil
}

// opsListener lets trusted proxies begin a connection with a PROXY protocol header, as some do for health checks. It is
// optional, because metrics scrapers in the same network send none.
func opsListener(ln net.Listener, networks []netip.Prefix) net.Listener {
	if len(networks) == 0 {
		return ln
	}
	return &proxyproto.Listener{Listener: ln, ConnPolicy: func(o proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) {
		peer, _ := netip.ParseAddrPort(o.Upstream.String()) // no network contains the zero value
		if slices.ContainsFunc(networks, func(n netip.Prefix) bool { return n.Contains(peer.Addr().Unmap().WithZone("")) }) {
			return proxyproto.USE, nil
		}
		return proxyproto.SKIP, nil
	}}
}
