package quota

import (
	"context"
	"time"
)

// Absences is the list of degraded gateways, those that cannot reach Redis. It is kept in the control database.
type Absences interface {
	// SayAlone records that a gateway is degraded. It is called every second.
	SayAlone(ctx context.Context, gateway string) error

	// Alone returns the gateways recorded in the last few seconds.
	Alone(ctx context.Context) (gateways []string, err error)
}

// absencesBudget is the timeout of a call, which must end before the next is due.
const absencesBudget = time.Second

// exchangeDegraded records this gateway as degraded or, while heartbeats are missing, reads the list. If it cannot be
// read, missing gateways are declared dead after the usual time.
func (f *fleet) exchangeDegraded(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, absencesBudget)
	defer cancel()
	var alone []string
	var err error
	switch {
	case !f.connected():
		err = f.absences.SayAlone(ctx, f.name)
	case f.missing.Load()+f.dead.Load()+f.gate.peers.degraded.Load() > 0:
		alone, err = f.absences.Alone(ctx)
	}
	f.degraded.Store(&alone)
	if err != nil && !f.absencesFailed {
		f.log.Warn("cannot reach the list of degraded gateways; after eight seconds the others stop reserving their share", "err", err)
	}
	f.absencesFailed = err != nil
}
