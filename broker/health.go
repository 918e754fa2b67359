package broker

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/dbhealth"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/wire"
)

// onPingFailure sends the pushes that are not in a statement yet to the spool. If the database is hung, it also aborts the
// statements in flight. A database that is only slow, or that refuses connections, keeps its statements.
func (b *Broker) onPingFailure(sent time.Time) (hung bool) {
	b.divertQueuedPushes()
	if b.deps.Cut == nil {
		return false
	}
	n, hung := b.deps.Cut(sent, dbhealth.HungAfter)
	if n > 0 {
		b.log.Warn("the database is not responding; aborting calls in flight", "sessions", n)
	}
	return hung
}

// health responds 200 or 503 after a round trip to the database.
func (b *Broker) health(x *httpapi.Exchange) error {
	status, state, database := fasthttp.StatusOK, "healthy", "connected"
	if err := b.dbHealth.Check(dbhealth.HealthMaxAge); err != nil {
		status, state, database = fasthttp.StatusServiceUnavailable, "unhealthy", "disconnected"
	}
	x.Reply(status, func(dst []byte) []byte {
		dst = append(dst, `{"status":"`+state+`","database":"`+database+`","engine":"postgres","version":`...)
		return append(wire.AppendString(dst, b.cfg.Version), '}')
	})
	return nil
}

// Serving is the broker's readiness check for its process. It fails while the broker drains, does no I/O, and is safe for
// concurrent use.
func (b *Broker) Serving(context.Context) (fact string, err error) {
	if b.draining.Load() {
		return "", errors.New("draining")
	}
	return "serving", nil
}

// livez responds 200 as long as the process serves.
func (b *Broker) livez(x *httpapi.Exchange) error {
	x.Ctx.Response.Header.Set(wire.HeaderSpoolOption, "true")
	if b.offerMultiplexing(x.Ctx) {
		return nil
	}
	x.Reply(fasthttp.StatusOK, func(dst []byte) []byte { return append(dst, `{"status":"alive"}`...) })
	return nil
}

// readyz responds 200 if the database has responded recently and the broker is not draining.
func (b *Broker) readyz(x *httpapi.Exchange) error {
	draining := b.draining.Load()
	ready := !draining && b.dbHealth.Check(dbhealth.ReadyMaxAge) == nil
	status := fasthttp.StatusOK
	if !ready {
		status = fasthttp.StatusServiceUnavailable
	}
	x.Reply(status, func(dst []byte) []byte {
		dst = append(dst, `{"ready":`...)
		dst = strconv.AppendBool(dst, ready)
		dst = append(dst, `,"draining":`...)
		return append(strconv.AppendBool(dst, draining), '}')
	})
	return nil
}
