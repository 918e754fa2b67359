package manifest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/queengate/queengate/client"
)

// The gateway for queues may not be the one for the admin API. For a moment it then refuses a new cluster, or enforces the
// old plan.
const (
	propagationTime  = 5 * time.Second
	propagationPause = 250 * time.Millisecond
)

// Apply makes the changes in order, and calls done after each. If the server refuses a change of a tenant or
// cluster, Apply sets its Error, skips the rest of that cluster and continues. Any other error stops it.
func Apply(ctx context.Context, changes []*Change, done func(*Change) error) error {
	var settled time.Time
	changes = slices.DeleteFunc(slices.Clone(changes), func(c *Change) bool { return c.write == nil })
	applied, failed := 0, map[string]bool{}
	for _, c := range changes {
		cluster := c.Cluster
		if c.Kind == clusterKind.name {
			cluster = c.Name
		}
		if cluster != "" && failed[cluster] {
			continue
		}
		err := c.at.wrap("", c.apply(ctx, settled))
		if err != nil && (c.Kind == "plan" || ctx.Err() != nil) {
			return fmt.Errorf("%w; %d of %d changes were applied, and the next apply continues from there", err, applied, len(changes))
		}
		if err != nil {
			c.Error, failed[cluster] = err.Error(), true
		} else if applied, c.Applied = applied+1, true; c.Cluster == "" {
			settled = time.Now().Add(propagationTime)
		}
		if err := done(c); err != nil {
			return err
		}
	}
	return nil
}

func (c *Change) apply(ctx context.Context, settled time.Time) error {
	for ctx.Err() == nil {
		err := c.write(ctx)
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Status != http.StatusForbidden || time.Now().After(settled) {
			return err
		}
		time.Sleep(propagationPause)
	}
	return context.Cause(ctx)
}
