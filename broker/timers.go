package broker

import (
	"github.com/queengate/queengate/broker/fuse"
	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/broker/internal/timers"
	"github.com/queengate/queengate/broker/store"
)

// TimerStore is the database side of timers; *store.Store implements it.
type TimerStore = timers.Store

func (b *Broker) newTimers() *timers.Service {
	deps := timers.Deps{
		DB: b.deps.Timers, Log: b.log, Registry: b.deps.Registry, Payloads: b.payloads, Weights: b.weights,
		Paused: b.switches.Paused, PushesOpen: b.switches.CheckPush, Resolve: b.resolvePartitions, ForgetQueue: b.names.Forget,
		UsageChanged: b.cleanup.usageChanged, Fired: b.timersFired,
	}
	if deps.DB != nil {
		deps.Commit = guarded(b, deps.DB.ApplyTimers)
	}
	return timers.New(deps)
}

// resolvePartitions finds or creates the partition of each pair, as a push does.
func (b *Broker) resolvePartitions(caller *authn.Identity, pairs []store.Pair) ([]store.Partition, error) {
	p := pushBatch{b: b, who: caller}
	for _, pair := range pairs {
		p.group(pair)
	}
	if err := p.resolve(p.groups); err != nil {
		return nil, err
	}
	partitions := make([]store.Partition, len(pairs))
	for i, pair := range pairs {
		partitions[i] = p.group(pair).partition
	}
	return partitions, nil
}

func (b *Broker) timersFired(fired []fuse.Landed) {
	for _, l := range fired {
		b.history.Pushed(l.Tenant, l.Queue, l.Count)
	}
	b.landed(fired)
}
