package store

import (
	"context"
	"encoding/json"

	"github.com/queengate/queengate/internal/pg"
)

// The keys of the operator's switches, which all brokers of a cell share.
const (
	StateMaintenance    = "maintenance_mode"     // pushes go to the spool
	StatePopMaintenance = "pop_maintenance_mode" // pops deliver nothing

	StateKVPaused             = "kv_paused"
	StateTimersSchedulePaused = "timers_schedule_paused"
	StateTimersFirePaused     = "timers_fire_paused"
	StateStreamsPaused        = "streams_paused"
	StateEphemeralPaused      = "ephemeral_paused"
)

var setState = statement(`INSERT INTO queen.system_state (key, value) VALUES ($1, $2)
ON CONFLICT (key) DO UPDATE SET value = excluded.value, updated_at = clock_timestamp()`)

// switchState is how a switch is stored.
type switchState struct {
	Enabled bool `json:"enabled"`
}

// switchesOn selects the keys of the switches that are on, or NULL if none is.
const switchesOn = `SELECT array_agg(s.key) FROM queen.system_state s WHERE s.value @> '{"enabled": true}'`

var switchesNow = statement(switchesOn)

func switchesOf(on []string) (s Switches) {
	for _, key := range on {
		s.Set(key, true)
	}
	return s
}

// Set changes the switch stored under key. It ignores unknown keys.
func (s *Switches) Set(key string, on bool) {
	switch key {
	case StateMaintenance:
		s.Push = on
	case StatePopMaintenance:
		s.Pop = on
	case StateKVPaused:
		s.Paused.KV = on
	case StateTimersSchedulePaused:
		s.Paused.TimersSchedule = on
	case StateTimersFirePaused:
		s.Paused.TimersFire = on
	case StateStreamsPaused:
		s.Paused.Streams = on
	case StateEphemeralPaused:
		s.Paused.Ephemeral = on
	}
}

// Switches reads the operator's switches. The change feed brings them too.
func (s *Store) Switches(ctx context.Context) (now Switches, err error) {
	var on []string
	err = s.queryRow(ctx, "read switches", switchesNow).Scan(&on)
	return switchesOf(on), pg.Error("read switches", err)
}

// SetSwitch sets the switch of that key for all brokers. It is durable when it returns.
func (s *Store) SetSwitch(ctx context.Context, key string, on bool) error {
	raw, err := json.Marshal(switchState{on})
	if err != nil {
		return pg.Error("write state", err)
	}
	conn, err := s.acquire(ctx, "write state")
	if err != nil {
		return err
	}
	defer conn.Release()
	_, err = conn.Exec(context.WithoutCancel(ctx), setState, key, json.RawMessage(raw))
	return pg.Error("write state", pg.Confirmed(conn.Conn(), err))
}
