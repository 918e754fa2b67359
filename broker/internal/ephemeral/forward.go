package ephemeral

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/network/dnscache"
	"github.com/queengate/queengate/wire"
)

// ownerHeader marks a forwarded request and holds the epoch of the broker it is meant for.
const ownerHeader = wire.HeaderPrefix + "Ephemeral-Owner"

// forwardTimeout is how long the owner may take beyond a pop's wait.
const forwardTimeout = 20 * time.Second

var movedCode = []byte(`"code":"` + wire.OwnerMoved + `"`)

func newTransport() *http.Transport {
	dialer := dnscache.Dialer{Timeout: 2 * time.Second}
	return &http.Transport{DialContext: dialer.DialContext, MaxIdleConnsPerHost: 256, IdleConnTimeout: 30 * time.Second, DisableCompression: true}
}

// Advertise derives the address for other brokers from the listener's, unless one is configured. For a wildcard it takes
// the machine's first routable address. Call it before serving.
func (s *Service) Advertise(listener net.Addr) {
	tcp, ok := listener.(*net.TCPAddr)
	if !ok || tcp.Port == 0 || s.cfg.AdvertiseAddr != "" {
		return
	}
	addr := *tcp
	if addr.IP.IsUnspecified() {
		addr.IP = net.IPv4(127, 0, 0, 1)
		candidates, _ := net.InterfaceAddrs() // on failure, loopback remains
		for _, c := range candidates {
			if network, ok := c.(*net.IPNet); ok && network.IP.IsGlobalUnicast() {
				addr.IP = network.IP
				break
			}
		}
	}
	s.cfg.AdvertiseAddr = addr.String()
}

// atOwner runs local if this broker owns the caller's queues, and otherwise forwards the request, at most one hop.
// p is the request's poll, or nil if it is not a pop.
func (s *Service) atOwner(x *httpapi.Exchange, p *poll, local func(*tenant) error) error {
	meantFor := x.Ctx.Request.Header.Peek(ownerHeader)
	forwarded := len(meantFor) > 0
	if forwarded && string(meantFor) != s.epoch {
		return errMoved
	}
	for refresh := false; ; refresh = true {
		o, err := s.ownerOf(x.Caller.Tenant, refresh)
		switch {
		case err != nil:
			return err
		case o.local != nil:
			err = local(o.local)
		case forwarded:
			err = errMoved
		default:
			err = s.forward(x, p, o.remote)
		}
		if refresh || !missedOwner(err) {
			return err
		}
	}
}

// missedOwner reports that a request has not run because the cached owner may be out of date.
func missedOwner(err error) bool {
	e := wire.AsError(err)
	return e != nil && (e.Code == wire.OwnerMoved || e.Code == wire.EphemeralForwardFailed) && e.Outcome != wire.OutcomeUnknown
}

func (s *Service) forward(x *httpapi.Exchange, p *poll, to store.EphemeralOwner) error {
	if to.Addr == "" {
		return wire.Errorf(wire.EphemeralForwardFailed, "the broker that owns the queue has no network address")
	}
	s.forwarded.Inc()
	if p == nil || !p.Wait {
		ctx, cancel := context.WithTimeout(context.Background(), forwardTimeout)
		defer cancel()
		return s.relay(ctx, x, to, x.Ctx.URI().QueryString())
	}
	// Once it is sent, the pop runs on even if it is displaced, because its response may already carry messages.
	if p.beginWait(); isClosed(p.refused) {
		return tooManyPolls()
	}
	q := p.PopQuery
	q.Timeout = max(time.Until(p.deadline), 0)
	ctx, cancel := context.WithTimeout(context.Background(), q.Timeout+forwardTimeout)
	defer cancel()
	gone := x.WatchClient()
	go func() {
		select {
		case <-gone:
		case <-s.draining:
		case <-ctx.Done():
		}
		cancel()
	}()
	err := s.relay(ctx, x, to, p.target.AppendQuery(nil, q))
	if err != nil && errors.Is(ctx.Err(), context.Canceled) {
		p.respond(nil, 0)
		return nil
	}
	return err
}

// relay repeats the request at the owner, which checks the credentials again, and copies the response.
func (s *Service) relay(ctx context.Context, x *httpapi.Exchange, to store.EphemeralOwner, query []byte) error {
	url := "http://" + to.Addr + string(wire.AppendPath(nil, x.Route, x.Params))
	req, err := http.NewRequestWithContext(ctx, x.Route.Method, url, bytes.NewReader(x.Body))
	if err != nil {
		return wire.Wrap(wire.EphemeralForwardFailed, err)
	}
	req.URL.RawQuery = string(query)
	req.Header.Set(ownerHeader, to.Epoch)
	req.Header.Set(wire.HeaderRequestID, x.RequestID)
	for _, name := range []string{"Authorization", wire.HeaderTenant, "Traceparent"} {
		if value := x.Ctx.Request.Header.Peek(name); len(value) > 0 {
			req.Header.Set(name, string(value))
		}
	}
	resp, err := s.peers.RoundTrip(req)
	if err != nil {
		return forwardError(err)
	}
	defer resp.Body.Close()
	if resp.ContentLength > smallResponse {
		if err := x.ReserveResponse(resp.ContentLength); err != nil {
			return forwardError(err)
		}
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return forwardError(err)
	}
	if resp.StatusCode == wire.OwnerMoved.Status() && bytes.Contains(body, movedCode) {
		return errMoved
	}
	for _, name := range []string{"Content-Type", wire.HeaderRetryAfter, wire.HeaderDelivered, wire.HeaderShadowed} {
		if value := resp.Header.Get(name); value != "" {
			x.Ctx.Response.Header.Set(name, value)
		}
	}
	x.Ctx.SetStatusCode(resp.StatusCode)
	x.Ctx.Response.SetBodyRaw(body)
	return nil
}

func forwardError(cause error) error {
	e := wire.Wrap(wire.EphemeralForwardFailed, cause)
	if op, ok := errors.AsType[*net.OpError](cause); !ok || op.Op != "dial" {
		e.Outcome = wire.OutcomeUnknown
	}
	return e
}
