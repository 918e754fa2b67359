package proxy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// Levels calls each, one call at a time, with the counts and sizes that a cell's brokers report for the given broker
// tenants. It asks every broker, because ephemeral queues are in the memory of one. After an error, the brokers that did
// respond have been reported. ctx needs a deadline.
func (cs *Cells) Levels(ctx context.Context, cell string, tenants []uuid.UUID, each func(tenant uuid.UUID, limit string, level int64)) error {
	p, err := cs.pools.Get(cs.book.Snapshot(), cell)
	if err != nil {
		return err
	}
	brokers := p.Brokers()
	if len(brokers) == 0 {
		return fmt.Errorf("cell %s has no broker", cell)
	}
	var failures []error
	for some := range slices.Chunk(tenants, wire.MaxUsageTenants) {
		body, err := json.Marshal(map[string]any{"tenants": some, "levels": true})
		if err != nil {
			return err
		}
		answers, errs := make([]wire.LevelsAnswer, len(brokers)), make([]error, len(brokers))
		var asking sync.WaitGroup
		for i, b := range brokers {
			asking.Go(func() {
				errs[i] = cs.askBroker(ctx, b, &p.Self, "POST", "/internal/v1/tenants/usage", body, &answers[i])
				if errs[i] == nil && answers[i].Levels == nil {
					errs[i] = fmt.Errorf("broker %s is too old to report levels", b.Address)
				}
			})
		}
		asking.Wait()
		failures = append(failures, errs...)
		for _, answer := range answers {
			for _, tenant := range some {
				for limit, level := range answer.Levels[tenant] {
					each(tenant, limit, level)
				}
			}
		}
	}
	return errors.Join(failures...)
}
