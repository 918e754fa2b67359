package dnscache

import (
	"cmp"
	"context"
	"net"
	"time"
)

// nextAddressAfter is how long a connection attempt may hang before the host's next address is tried beside it.
const nextAddressAfter = 150 * time.Millisecond

// Dialer is a net.Dialer that resolves names with LookupHost.
type Dialer net.Dialer

// DialContext is like that of net.Dialer: Timeout and Deadline include the lookup, and errors are *net.OpError.
func (d *Dialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if network == "unix" || err != nil || host == "" || isLiteral(host) {
		return (*net.Dialer)(d).DialContext(ctx, network, address)
	}
	var cancel context.CancelFunc
	if d.Timeout > 0 {
		ctx, cancel = context.WithTimeout(ctx, d.Timeout)
		defer cancel()
	}
	if !d.Deadline.IsZero() {
		ctx, cancel = context.WithDeadline(ctx, d.Deadline)
		defer cancel()
	}
	addresses, err := LookupHost(ctx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	return d.dialAny(ctx, network, addresses, port)
}

// dialAny returns the first connection that succeeds, or else the first error.
func (d *Dialer) dialAny(ctx context.Context, network string, addresses []string, port string) (_ net.Conn, first error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	connected, failed := make(chan net.Conn), make(chan error, len(addresses))
	returned := make(chan struct{})
	defer close(returned)
	attempt := func(address string) {
		conn, err := (*net.Dialer)(d).DialContext(ctx, network, net.JoinHostPort(address, port))
		if err != nil {
			failed <- err
			return
		}
		select {
		case connected <- conn:
		case <-returned:
			_ = conn.Close() // another address was faster
		}
	}
	for left := len(addresses); left > 0; {
		var slow <-chan time.Time
		if len(addresses) > 0 {
			go attempt(addresses[0])
			addresses, slow = addresses[1:], time.After(nextAddressAfter)
		}
		select {
		case conn := <-connected:
			return conn, nil
		case err := <-failed:
			first = cmp.Or(first, err)
			left--
		case <-slow:
		}
	}
	return nil, first
}
