package broker

import (
	"maps"
	"slices"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// pauseRoutes serves the operator's switches for the optional features. On the wire true means enabled.
func (b *Broker) pauseRoutes() httpapi.Routes {
	kvTimers := b.pauseHandler(map[string]string{
		"kv": store.StateKVPaused, "timersSchedule": store.StateTimersSchedulePaused, "timersFire": store.StateTimersFirePaused,
	}, func(p store.Paused) map[string]any {
		return map[string]any{"kvEnabled": !p.KV, "timersScheduleEnabled": !p.TimersSchedule, "timersFireEnabled": !p.TimersFire}
	})
	streams := b.pauseHandler(map[string]string{"enabled": store.StateStreamsPaused}, func(p store.Paused) map[string]any {
		return map[string]any{"streamsEnabled": !p.Streams}
	})
	ephemeral := b.pauseHandler(map[string]string{"enabled": store.StateEphemeralPaused}, func(p store.Paused) map[string]any {
		bytes, maxBytes, queues, epoch := b.ephemeral.Usage()
		return map[string]any{
			"ephemeralEnabled": !p.Ephemeral, "requireGrant": b.cfg.Tenancy,
			"cellBytes": bytes, "cellMaxBytes": maxBytes, "queues": queues, "epoch": epoch,
		}
	})
	return httpapi.Routes{
		wire.OpKVTimersSwitch: kvTimers, wire.OpSetKVTimersSwitch: kvTimers,
		wire.OpStreamsSwitch: streams, wire.OpSetStreamsSwitch: streams,
		wire.OpEphemeralSwitch: ephemeral, wire.OpSetEphemeralSwitch: ephemeral,
	}
}

// pauseHandler sets the switches that a POST names, and responds with the stored state. keys maps fields of the body to
// keys in the store.
func (b *Broker) pauseHandler(keys map[string]string, describe func(store.Paused) map[string]any) httpapi.Handler {
	fields := slices.Sorted(maps.Keys(keys))
	return func(x *httpapi.Exchange) error {
		if x.Ctx.IsPost() {
			changes, err := wire.ScanSwitches(x.Ctx.PostBody(), fields...)
			if err != nil {
				return err
			}
			for field, enabled := range changes {
				if err := b.setSwitch(keys[field], !enabled); err != nil {
					return err
				}
			}
		}
		now, err := b.readSwitches()
		if err != nil {
			return err
		}
		return x.JSON(describe(now.Paused))
	}
}

// pausedFeatures states the switches as the admin API does.
func pausedFeatures(p store.Paused) wire.CellMaintenance {
	return wire.CellMaintenance{
		KV: &p.KV, TimersSchedule: &p.TimersSchedule, TimersFire: &p.TimersFire, Streams: &p.Streams, Ephemeral: &p.Ephemeral,
	}
}
