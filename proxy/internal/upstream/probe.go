package upstream

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/network/multiplex"
	"github.com/queengate/queengate/internal/protocol/dbfault"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/wire"
)

// Probe timeouts. A hung broker must be out of service within 2.5 s: 1.1 intervals, a liveness timeout, a quarter
// interval and a second timeout. The readiness timeout allows for a slow database.
const (
	livezTimeout  = 500 * time.Millisecond
	readyzTimeout = 2 * time.Second
)

const (
	// maxProbesPerInterval limits probes triggered by failed requests.
	maxProbesPerInterval = 20
	// keyInterval is the time between key checks while the broker accepts the key.
	keyInterval = 10 * time.Second
)

// prober runs one probe.
type prober func(b *Broker, which probe) probeResult

// watch runs one probe until ctx ends: once per interval with 10% jitter, four times as often while the broker is down
// or changing state, and immediately after a failed request.
func (ps *Pools) watch(ctx context.Context, b *Broker, which probe) {
	var last time.Time
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.probeNow[which]:
			if early := ps.interval/maxProbesPerInterval - time.Since(last); early > 0 {
				pause.Reset(early)
				continue
			}
		case <-pause.C:
		}
		seen := b.faultCount()
		v := ps.probe(b, which)
		last = time.Now()
		b.conns.expire(last)
		b.streams.expire(last)
		next := ps.interval
		if !b.recordProbe(which, v, seen, last) {
			next /= 4
		}
		pause.Reset(next*9/10 + rand.N(next/5+1)) // jitter keeps gateways from probing together
	}
}

// watchKey periodically checks that a ready broker accepts the gateway's key. Otherwise a gateway with a wrong key would
// look healthy until its first request.
func (ps *Pools) watchKey(ctx context.Context, b *Broker) {
	var asked time.Time
	for range wait.NowAndEvery(ctx, ps.interval) {
		if now := time.Now(); !b.Available(NeedReady) {
			asked = time.Time{} // another broker may come up at this address
		} else if b.RejectsKey() || now.Sub(asked) >= keyInterval {
			asked = now
			ps.checkKey(b)
		}
	}
}

// KeyCheckPath lists the names of the nil tenant: a cheap request that needs a valid token and the database.
const KeyCheckPath = "/internal/v1/tenants/00000000-0000-0000-0000-000000000000/names?limit=2"

// checkKeyHTTP sends a signed request for KeyCheckPath.
func (ps *Pools) checkKeyHTTP(b *Broker) {
	now := time.Now()
	self := &b.Pool.Self
	tok, err := ps.tokens.Get(self, wire.AccessInternal, GatewaySubject, false, now)
	if err != nil {
		ps.log.Error("cannot sign cell token; skipping key check", "cell", b.Pool.Cell, "err", err)
		return
	}
	req := fmt.Appendf(nil, "GET %s HTTP/1.1\r\nHost: %s\r\n%s%s: %s\r\n\r\n",
		KeyCheckPath, b.Host, tok.Headers, wire.HeaderRequestID, httpkit.NewRequestID())
	resp, _, err := ps.dialer.sendProbe(b, req, now.Add(readyzTimeout))
	if err != nil {
		return // the health probes report connection failures
	}
	b.recordResponse(resp)
	resp.Discard()
}

// DegradedReason returns the cause that the broker gives for a failure or a degraded response, or "".
func (r *Response) DegradedReason() string {
	return string(r.HTTP.Header.Peek(wire.HeaderDegradedReason))
}

// DatabaseFault returns the fault that a live broker reported to the last readiness probe.
func (b *Broker) DatabaseFault() dbfault.Fault {
	if fault, ok := b.fault.Load().(dbfault.Fault); ok && b.Is(Live) {
		return fault
	}
	return dbfault.None
}

// DatabaseFault returns the fault of the cell's database. One broker's report of a full disk suffices, because idle brokers
// do not notice it. Other faults may be one broker's own, and count only if no ready broker is free of them.
func (p *Pool) DatabaseFault() dbfault.Fault {
	fault, healthy := dbfault.None, false
	for _, b := range p.Brokers() {
		switch f := b.DatabaseFault(); f {
		case dbfault.DiskFull:
			return f
		case dbfault.None:
			healthy = healthy || b.Available(NeedReady)
		default:
			fault = f
		}
	}
	if healthy {
		return dbfault.None
	}
	return fault
}

// probeHTTP is the default prober.
func (ps *Pools) probeHTTP(b *Broker, which probe) probeResult {
	path := "/livez"
	if which == readyz {
		path = "/readyz"
	}
	req := fmt.Appendf(nil, "GET %s HTTP/1.1\r\nHost: broker\r\n\r\n", path)
	resp, _, err := ps.dialer.sendProbe(b, req, time.Now().Add(ps.ProbeTimeouts[which]))
	if err != nil {
		return probeResult{unresponsive: unreachable(err) || closedByPeer(err)}
	}
	if which == readyz {
		b.fault.Store(dbfault.Fault(resp.DegradedReason()))
	}
	v := probeResult{responded: true, ok: resp.Status() >= 200 && resp.Status() < 300, draining: resp.draining()}
	if string(resp.HTTP.Header.Peek(fasthttp.HeaderUpgrade)) == multiplex.Protocol {
		select {
		case b.multiplexOffered <- struct{}{}:
		default: // an offer is pending already
		}
	}
	resp.Discard()
	return v
}
