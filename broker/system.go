package broker

import (
	"sync"
	"time"

	"github.com/queengate/queengate/broker/internal/dbhealth"
	"github.com/queengate/queengate/broker/internal/history"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/protocol/dbfault"
	"github.com/queengate/queengate/wire"
)

// metricsJSON responds with a summary of the process for clients that do not read Prometheus metrics.
func (b *Broker) metricsJSON(x *httpapi.Exchange) error {
	type totals struct {
		Total int64   `json:"total"`
		Rate  float64 `json:"rate"` // per second since the start
	}
	type database struct {
		PoolSize int `json:"poolSize"`
		Idle     int `json:"idleConnections"`
		Waiting  int `json:"waitingRequests"` // calls that wait for the next shared statement
	}
	type memory struct {
		RSS          int64 `json:"rss"`
		HeapTotal    int64 `json:"heapTotal"`
		HeapUsed     int64 `json:"heapUsed"`
		External     int64 `json:"external"` // stacks
		ArrayBuffers int64 `json:"arrayBuffers"`
	}
	type cpu struct {
		User   int64 `json:"user"` // microseconds
		System int64 `json:"system"`
	}
	uptime := time.Since(b.history.Broker.Started).Seconds()
	of := func(n int64) totals { return totals{n, httpapi.Round(float64(n) / max(uptime, 1))} }
	pool := b.db.Pool()
	used, unused, free := history.RuntimeBytes(history.HeapInUse), history.RuntimeBytes(history.HeapUnused), history.RuntimeBytes(history.HeapFree)
	user, system := history.CPUTime()
	return x.JSON(struct {
		Uptime   float64  `json:"uptime"`
		Requests totals   `json:"requests"`
		Messages totals   `json:"messages"`
		Database database `json:"database"`
		Memory   memory   `json:"memory"`
		CPU      cpu      `json:"cpu"`
	}{
		httpapi.Round(uptime), of(b.metrics.work.Requests.Load()), of(b.metrics.work.Messages.Load()),
		database{pool.Size, pool.Idle, b.batchers.claims.Waiting() + b.batchers.acks.Waiting()},
		memory{history.ResidentBytes(), int64(used + unused + free), int64(used), int64(history.RuntimeBytes(history.Stacks)), 0},
		cpu{user.Microseconds(), system.Microseconds()},
	})
}

// statusBuffers responds with the state of this broker's outage spool.
func (b *Broker) statusBuffers(x *httpapi.Exchange) error {
	_ = b.dbHealth.Check(dbhealth.HealthMaxAge) // Check updates the state
	fault := b.databaseFault().Public()
	return x.JSON(struct {
		Pending   int           `json:"pending"`
		Failed    int           `json:"failed"`
		DBHealthy bool          `json:"dbHealthy"`
		Problem   dbfault.Fault `json:"problem,omitzero"`
		Worker    int           `json:"worker"`
	}{b.spool.Messages(), int(b.spool.Stats().Quarantined), fault == dbfault.None, fault, 0})
}

// openAPIDocument is built once, because it never changes at run time.
var openAPIDocument = sync.OnceValue(func() []byte {
	return wire.OpenAPI(wire.OpenAPIInfo{Title: "Queengate broker", Version: "1", Serves: func(r *wire.Route) bool { return !r.GatewayOnly() }})
})

// openAPI responds with the description of the broker's own routes.
func (b *Broker) openAPI(x *httpapi.Exchange) error {
	x.Ctx.SetContentType(httpkit.ContentTypeJSON)
	x.Ctx.Response.SetBodyRaw(openAPIDocument())
	return nil
}
