package maintenance

import (
	"maps"
	"slices"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// API serves the routes that read and set the switches. Reads go to the database, not to the cache.
type API struct {
	Switches *Switches
	Tenancy  bool
	HasSpool bool

	SpoolUsage     func() (pending, quarantined int)
	EphemeralUsage func() (bytes, maxBytes int64, queues int, epoch string)
}

// Routes returns the handlers. In the routes of optional features true means enabled, so the stored switch is inverted.
func (api *API) Routes() httpapi.Routes {
	kvTimers := api.pauseHandler(map[string]string{
		"kv": store.StateKVPaused, "timersSchedule": store.StateTimersSchedulePaused, "timersFire": store.StateTimersFirePaused,
	}, func(p store.Paused) map[string]any {
		return map[string]any{"kvEnabled": !p.KV, "timersScheduleEnabled": !p.TimersSchedule, "timersFireEnabled": !p.TimersFire}
	})
	streams := api.pauseHandler(map[string]string{"enabled": store.StateStreamsPaused}, func(p store.Paused) map[string]any {
		return map[string]any{"streamsEnabled": !p.Streams}
	})
	ephemeral := api.pauseHandler(map[string]string{"enabled": store.StateEphemeralPaused}, func(p store.Paused) map[string]any {
		bytes, maxBytes, queues, epoch := api.EphemeralUsage()
		return map[string]any{
			"ephemeralEnabled": !p.Ephemeral, "requireGrant": api.Tenancy,
			"cellBytes": bytes, "cellMaxBytes": maxBytes, "queues": queues, "epoch": epoch,
		}
	})
	return httpapi.Routes{
		wire.OpMaintenance: api.status, wire.OpSetMaintenance: api.setPushMaintenance,
		wire.OpPopMaintenance: api.popMaintenance, wire.OpSetPopMaintenance: api.popMaintenance,
		wire.OpSharedState:    api.sharedState,
		wire.OpKVTimersSwitch: kvTimers, wire.OpSetKVTimersSwitch: kvTimers,
		wire.OpStreamsSwitch: streams, wire.OpSetStreamsSwitch: streams,
		wire.OpEphemeralSwitch: ephemeral, wire.OpSetEphemeralSwitch: ephemeral,
	}
}

// pauseHandler sets the switches that a POST names, and responds with the stored state. keys maps fields of the body to
// keys in the store.
func (api *API) pauseHandler(keys map[string]string, describe func(store.Paused) map[string]any) httpapi.Handler {
	fields := slices.Sorted(maps.Keys(keys))
	return func(x *httpapi.Exchange) error {
		if x.Ctx.IsPost() {
			changes, err := x.Parser.ScanSwitches(x.Body, fields...)
			if err != nil {
				return err
			}
			for field, enabled := range changes {
				if err := api.Switches.set(keys[field], !enabled); err != nil {
					return err
				}
			}
		}
		now, err := api.Switches.read()
		if err != nil {
			return err
		}
		return x.JSON(describe(now.Paused))
	}
}

// pausedFeatures converts the switches to the format of the admin API.
func pausedFeatures(p store.Paused) wire.CellMaintenance {
	return wire.CellMaintenance{
		KV: &p.KV, TimersSchedule: &p.TimersSchedule, TimersFire: &p.TimersFire, Streams: &p.Streams, Ephemeral: &p.Ephemeral,
	}
}

// sharedState responds with the push and pop switches. Its keys are snake_case.
func (api *API) sharedState(x *httpapi.Exchange) error {
	now, err := api.Switches.read()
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

// status responds with all switches and the size of this broker's spool.
func (api *API) status(x *httpapi.Exchange) error {
	now, err := api.Switches.read()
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
	pending, quarantined := api.SpoolUsage()
	return x.JSON(struct {
		Push     bool                 `json:"maintenanceMode"`
		Pop      bool                 `json:"popMaintenanceMode"`
		Buffered int                  `json:"bufferedMessages"`
		Healthy  bool                 `json:"bufferHealthy"`
		Stats    bufferStats          `json:"bufferStats"`
		Paused   wire.CellMaintenance `json:"pausedFeatures"`
	}{now.Push, now.Pop, pending, true, bufferStats{Pending: pending, Failed: quarantined, DBHealthy: true}, pausedFeatures(now.Paused)}) // the database has just responded
}

// setPushMaintenance stops or resumes pushes.
func (api *API) setPushMaintenance(x *httpapi.Exchange) error {
	on, err := x.Parser.ScanSwitch(x.Body)
	if err != nil {
		return err
	}
	if err := api.Switches.set(store.StateMaintenance, on); err != nil {
		return err
	}
	message := "Maintenance mode DISABLED. PUSHes are stored."
	switch {
	case on && api.HasSpool:
		message = "Maintenance mode ENABLED. All PUSHes are buffered on disk until it is disabled."
	case on:
		message = "Maintenance mode ENABLED. All PUSHes are refused with 503 until it is disabled."
	}
	pending, _ := api.SpoolUsage()
	return x.JSON(struct {
		On       bool   `json:"maintenanceMode"`
		Buffered int    `json:"bufferedMessages"`
		Healthy  bool   `json:"bufferHealthy"`
		Message  string `json:"message"`
	}{on, pending, true, message})
}

// popMaintenance reads the pop switch for GET and sets it for POST.
func (api *API) popMaintenance(x *httpapi.Exchange) error {
	var on bool
	if x.Route.Op == wire.OpSetPopMaintenance {
		var err error
		if on, err = x.Parser.ScanSwitch(x.Body); err != nil {
			return err
		}
		if err := api.Switches.set(store.StatePopMaintenance, on); err != nil {
			return err
		}
	} else {
		now, err := api.Switches.read()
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
