package broker

import (
	"time"

	"github.com/queengate/queengate/broker/internal/dbhealth"
	"github.com/queengate/queengate/broker/internal/history"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// sharedState answers with what brokers share beyond the log: the switches. Its keys are snake_case.
func (b *Broker) sharedState(x *httpapi.Exchange) error {
	now, err := b.readSwitches()
	if err != nil {
		return err
	}
	return x.JSON(struct {
		Enabled bool   `json:"enabled"`
		Reason  string `json:"reason"`
		Push    bool   `json:"maintenance_mode"`
		Pop     bool   `json:"pop_maintenance_mode"`
	}{false, "brokers_share_the_database_only", now.Push, now.Pop})
}

// readSwitches asks the database, past what this broker believes, and obeys what it hears.
func (b *Broker) readSwitches() (store.Switches, error) {
	ctx, cancel := sharedDBContext()
	defer cancel()
	asked := time.Now()
	now, err := b.db.Switches(ctx)
	if err == nil {
		b.obey(now, asked)
	}
	return now, err
}

// setSwitch sets a switch in the database and obeys it here at once; other brokers follow when they hear of it, within two seconds at the latest.
func (b *Broker) setSwitch(key string, on bool) error {
	ctx, cancel := sharedDBContext()
	defer cancel()
	if err := b.db.SetSwitch(ctx, key, on); err != nil {
		return err
	}
	s := &b.switches
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changed = time.Now()
	now := s.current()
	now.Set(key, on)
	b.obeyLocked(now, s.changed)
	b.hints.Changed()
	b.spooled.signal()
	return nil
}

// maintenance answers with the switches as they stand in the database, and with this broker's spool.
func (b *Broker) maintenance(x *httpapi.Exchange) error {
	now, err := b.readSwitches()
	if err != nil {
		return err
	}
	type failedFiles struct {
		Count      int     `json:"count"`
		TotalBytes int64   `json:"totalBytes"`
		TotalMB    float64 `json:"totalMB"`
		Failover   int     `json:"failoverCount"`
		QoS0       int     `json:"qos0Count"`
	}
	type bufferStats struct {
		Pending     int         `json:"pendingCount"`
		Failed      int         `json:"failedCount"`
		DBHealthy   bool        `json:"dbHealthy"`
		FailedFiles failedFiles `json:"failedFiles"`
	}
	s, waiting := b.spooled.stats(), b.spooled.messages()
	return x.JSON(struct {
		Push     bool                 `json:"maintenanceMode"`
		Pop      bool                 `json:"popMaintenanceMode"`
		Buffered int                  `json:"bufferedMessages"`
		Healthy  bool                 `json:"bufferHealthy"`
		Stats    bufferStats          `json:"bufferStats"`
		Paused   wire.CellMaintenance `json:"pausedFeatures"`
	}{now.Push, now.Pop, waiting, true, bufferStats{Pending: waiting, Failed: int(s.Quarantined), DBHealthy: true}, pausedFeatures(now.Paused)}) // the database has just answered
}

// setMaintenance switches push maintenance.
func (b *Broker) setMaintenance(x *httpapi.Exchange) error {
	on, err := wire.ScanSwitch(x.Ctx.PostBody())
	if err != nil {
		return err
	}
	if err := b.setSwitch(store.StateMaintenance, on); err != nil {
		return err
	}
	message := "Maintenance mode DISABLED. PUSHes are stored."
	switch {
	case on && b.spooled.disk != nil:
		message = "Maintenance mode ENABLED. All PUSHes are buffered on disk until it is disabled."
	case on:
		message = "Maintenance mode ENABLED. All PUSHes are refused with 503 until it is disabled."
	}
	return x.JSON(struct {
		On       bool   `json:"maintenanceMode"`
		Buffered int    `json:"bufferedMessages"`
		Healthy  bool   `json:"bufferHealthy"`
		Message  string `json:"message"`
	}{on, b.spooled.messages(), true, message})
}

// popMaintenance answers GET with the switch as it stands in the database, and sets it for POST.
func (b *Broker) popMaintenance(x *httpapi.Exchange) error {
	var on bool
	if x.Route.Op == wire.OpSetPopMaintenance {
		var err error
		if on, err = wire.ScanSwitch(x.Ctx.PostBody()); err != nil {
			return err
		}
		if err := b.setSwitch(store.StatePopMaintenance, on); err != nil {
			return err
		}
	} else {
		now, err := b.readSwitches()
		if err != nil {
			return err
		}
		on = now.Pop
	}
	message := "Pop maintenance mode DISABLED. POP operations deliver messages."
	if on {
		message = "Pop maintenance mode ENABLED. POP operations wait, and return nothing at the end of their time."
	}
	return x.JSON(struct {
		On      bool   `json:"popMaintenanceMode"`
		Message string `json:"message"`
	}{on, message})
}

// metricsJSON answers with a small picture of the process for clients that do not read Prometheus.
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
		database{pool.Size, pool.Idle, b.claims.Waiting() + b.acks.Waiting()},
		memory{history.ResidentBytes(), int64(used + unused + free), int64(used), int64(history.RuntimeBytes(history.Stacks)), 0},
		cpu{user.Microseconds(), system.Microseconds()},
	})
}

// statusBuffers answers for the outage spool of this broker.
func (b *Broker) statusBuffers(x *httpapi.Exchange) error {
	healthy := b.dbHealth.Check(dbhealth.HealthMaxAge) == nil
	return x.JSON(struct {
		Pending   int  `json:"pending"`
		Failed    int  `json:"failed"`
		DBHealthy bool `json:"dbHealthy"`
		Worker    int  `json:"worker"`
	}{b.spooled.messages(), int(b.spooled.stats().Quarantined), healthy, 0})
}
