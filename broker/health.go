package broker

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/dbhealth"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/internal/protocol/databaseid"
	"github.com/queengate/queengate/internal/protocol/dbfault"
	"github.com/queengate/queengate/internal/protocol/lineage"
	"github.com/queengate/queengate/internal/telemetry/obs"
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

// databaseFault returns what is wrong with the database, without I/O. A full disk is reported but refuses nothing, because
// reads and some writes still work.
func (b *Broker) databaseFault() dbfault.Fault {
	if cause := b.outageCause(); cause == dbfault.DiskFull || cause == dbfault.StandbyStalled || b.databaseLost() {
		return cause
	}
	return dbfault.None
}

// outageCause explains a call that has found the database unavailable.
func (b *Broker) outageCause() dbfault.Fault {
	if b.deps.Fault == nil {
		return dbfault.Unavailable
	}
	return cmp.Or(b.deps.Fault(), dbfault.Unavailable)
}

// explainOutage names the cause in the message of a DatabaseUnavailable error, and in a header for the gateway.
func (b *Broker) explainOutage(h *fasthttp.ResponseHeader, e *wire.Error) *wire.Error {
	if e.Code != wire.DatabaseUnavailable {
		return e
	}
	named, cause := *e, string(b.outageCause().Public())
	named.Detail = strings.Replace(e.Text(), string(dbfault.Unavailable), cause, 1)
	h.Set(wire.HeaderDegradedReason, cause)
	return &named
}

// healthPingWait keeps a hung database from timing out the health checks of a broker that still spools.
const healthPingWait = 250 * time.Millisecond

// DatabaseProblem returns a phrase for what is wrong with the database, or "", and whether the broker should still get
// requests: its database responds, or it has a spool. It waits up to 250 ms for a ping, and is safe for concurrent use.
func (b *Broker) DatabaseProblem() (problem string, inService bool) {
	pinged := make(chan error, 1)
	go func() { pinged <- b.dbHealth.Check(dbhealth.ReadyMaxAge) }()
	select {
	case <-pinged:
	case <-time.After(healthPingWait):
	}
	return string(b.databaseFault()), b.dbHealth.Available() || b.spool.Enabled()
}

// health responds 200 or 503 after a round trip to the database. Load balancers use it, so a full disk leaves it at 200.
func (b *Broker) health(x *httpapi.Exchange) error {
	status, state, database := fasthttp.StatusOK, "healthy", "connected"
	if err := b.dbHealth.Check(dbhealth.HealthMaxAge); err != nil {
		status, state, database = fasthttp.StatusServiceUnavailable, "unhealthy", "disconnected"
	}
	x.Reply(status, func(dst []byte) []byte {
		dst = append(dst, `{"status":"`+state+`","database":"`+database+`","engine":"postgres","version":`...)
		dst = wire.AppendString(dst, b.cfg.Version)
		if fault := b.databaseFault().Public(); fault != dbfault.None {
			dst = wire.AppendString(append(dst, `,"problem":`...), string(fault))
		}
		return append(dst, '}')
	})
	return nil
}

// Serving is the broker's readiness check for its process. It fails while the broker drains, does no I/O, and is safe for
// concurrent use.
func (b *Broker) Serving(context.Context) (fact string, err error) {
	if b.draining.Load() {
		return "", errors.New("draining")
	}
	if b.committer.Stats().CacheTooSmall {
		return obs.Degraded("the dedup cache is too small; raise broker.dedup_cache_mb, or shorten the window of the queue named in the log"), nil
	}
	return "serving", nil
}

// livez responds 200 as long as the process serves.
func (b *Broker) livez(x *httpapi.Exchange) error {
	if claims, ok := b.verifier.GatewayClaims(&x.Ctx.Request.Header, x.Begin); ok {
		b.answerAnnouncement(x, &claims)
	}
	if b.offerMultiplexing(x.Ctx) {
		return nil
	}
	x.Reply(fasthttp.StatusOK, func(dst []byte) []byte { return append(dst, `{"status":"alive"}`...) })
	return nil
}

// answerAnnouncement adds the id of the database and the verdict on a gateway's lineage to the response. A broker with another
// database than the cell's gives no verdict, because that database may belong to another installation.
func (b *Broker) answerAnnouncement(x *httpapi.Exchange, claims *wire.CellClaims) {
	if identity := b.deps.Identity; identity != nil {
		x.Ctx.Response.Header.Set(databaseid.Header, identity.ID())
	}
	if b.checkDatabase(claims.Database) != nil {
		return
	}
	reason := lineage.Reason(x.Ctx.Request.Header.Peek(lineage.Header))
	verdict := b.copies.Announce(claims.Lineage, reason)
	if verdict == lineage.Unknown {
		return
	}
	x.Ctx.Response.Header.Set(lineage.Header, string(verdict))
	if verdict == lineage.Accepted && reason != lineage.Starting { // a gateway that keeps failing to start serves no worker
		b.heartbeat.Contact.HeardGateway(x.Begin)
	}
}

// readyz responds 200 if the database has responded recently and the broker is not draining. A header tells gateways of
// any database fault.
func (b *Broker) readyz(x *httpapi.Exchange) error {
	draining := b.draining.Load()
	ready := !draining && b.dbHealth.Check(dbhealth.ReadyMaxAge) == nil
	if fault := b.databaseFault().Public(); fault != dbfault.None {
		x.Ctx.Response.Header.Set(wire.HeaderDegradedReason, string(fault))
	}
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
