package monitor

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// The sources of findings. Each can fail alone, and only a source that was read can end its findings.
const (
	fromControl   = "control"   // the control database
	fromDatabase  = "database"  // the health of the cell's database
	fromCell      = "cell"      // the cell's switches
	fromQueues    = "queues"    // the cluster's queues and groups
	fromRetention = "retention" // its retention history
	fromLevels    = "levels"    // its storage and counts
	fromEphemeral = "ephemeral" // its ephemeral queues, which only one broker knows
)

var sources = []string{fromDatabase, fromCell, fromControl, fromLevels, fromEphemeral, fromRetention, fromQueues}

// quickTimeout bounds the cheap requests about a whole cell, so that one hung broker leaves time for the queues.
const quickTimeout = 5 * time.Second

// observed holds a cluster's findings by source. A source that was not read has no key.
type observed map[string][]findings.Finding

// Attention computes the findings of one cluster now, by the rules that also raise events. It fails only if the control
// database does. ctx needs a deadline.
func (m *Monitor) Attention(ctx context.Context, c *plans.Cluster) (findings.Attention, error) {
	control, err := m.readControl(ctx, []*plans.Cluster{c})
	if err != nil {
		return findings.Attention{}, err
	}
	var found observed
	var levels clusterLevels
	var asking sync.WaitGroup
	asking.Go(func() { found, _ = m.readSwitches(ctx, c.Cell) }) // a failure shows as a missing source
	asking.Go(func() { levels, _ = m.readLevels(ctx, c.Cell, []*plans.Cluster{c}, quickTimeout) })
	asking.Wait()
	if _, responds := found[fromCell]; responds {
		read := m.reader(ctx, c)
		if queues, err := findings.ReadQueues(read); err == nil {
			own, _ := runRules(read, c, &queues, levels, true)
			maps.Copy(found, own)
		}
	}
	found[fromControl] = control[c.ID]
	var all []findings.Finding
	for _, source := range sources {
		all = append(all, found[source]...)
	}
	return findings.Summarize(all, c.Slug, len(found) == len(sources)), nil
}

func (m *Monitor) reader(ctx context.Context, c *plans.Cluster) findings.Reader {
	return m.readerWithAge(ctx, c, new(time.Duration))
}

// readerWithAge keeps the age of the oldest response in oldest. A broker reuses the statistics of a large cluster.
func (m *Monitor) readerWithAge(ctx context.Context, c *plans.Cluster, oldest *time.Duration) findings.Reader {
	return func(path string, out any) error {
		age, err := m.opts.Cells.Read(ctx, c, path, out)
		*oldest = max(*oldest, age)
		return err
	}
}

// readSwitches returns what it knows even after an error.
func (m *Monitor) readSwitches(ctx context.Context, cell string) (observed, error) {
	ctx, cancel := context.WithTimeout(ctx, quickTimeout)
	defer cancel()
	switches, err := m.opts.Cells.Maintenance(ctx, cell, wire.CellMaintenance{})
	found := observed{}
	if err == nil || switches.Problem != "" { // the gateway knows the problem from its health checks
		found[fromDatabase] = findings.OfDatabase(switches.Problem)
	}
	if err != nil {
		return found, fmt.Errorf("read the switches of cell %s: %w", cell, err)
	}
	found[fromCell] = findings.OfSwitches(switches)
	return found, nil
}

// runRules returns what it knows even after an error. The queues must have been read after the levels: a cell reports zero levels for
// a cluster that has moved away, but refuses to list its queues.
func runRules(read findings.Reader, c *plans.Cluster, queues *findings.Queues, levels clusterLevels, withExpiries bool) (observed, error) {
	found := observed{}
	for d, used := range levels.of(c) {
		source := fromLevels
		if d.Feature == wire.FeatureEphemeral {
			source = fromEphemeral
		}
		found[source] = append(found[source], limitFindings(c, d, used)...)
	}
	if err := queues.Check(read); err != nil {
		return found, err
	}
	found[fromQueues] = queues.Findings
	if withExpiries {
		expired, err := findings.OfExpiries(read, queues)
		if err != nil {
			return found, err
		}
		found[fromRetention] = expired
	}
	return found, nil
}
