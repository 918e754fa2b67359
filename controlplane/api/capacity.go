package control

import (
	"context"
	"time"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/telemetry/metric"
	"github.com/queengate/queengate/wire"
)

// scrapeTimeout bounds how long a scrape waits for the control database.
const scrapeTimeout = 2 * time.Second

func getDatabase(c *call) (wire.CellDatabase, error) {
	return askCell(c, func(ctx context.Context, cell string) (wire.CellDatabase, error) {
		return c.api.databases.get(ctx, cell, brokerTimeout, func(ctx context.Context) (wire.CellDatabase, error) {
			return c.api.opts.Gateway.Cells().Database(ctx, cell)
		})
	})
}

// capacityReport is what a scrape reads from the control database.
type capacityReport struct {
	cells                   []wire.Cell
	tableBytes, purgeDelays map[string]float64
	billingDelay            float64
	notificationsHeld       bool
}

func (a *API) readCapacity(ctx context.Context) (r capacityReport, err error) {
	err = pg.Wrap(a.opts.Pool).QueryRow(ctx, `SELECT (SELECT json_agg(c) FROM queengate.cell_capacity c WHERE status <> 'dead'),
		(SELECT json_object_agg(relname, pg_total_relation_size(oid)) FROM pg_class WHERE relnamespace = 'queengate'::regnamespace AND relkind = 'r'),
		(SELECT json_object_agg(name, seconds) FROM queengate.purge_delays),
		queengate.billing_webhook_delay(), queengate.notifications_held()`).
		Scan(&r.cells, &r.tableBytes, &r.purgeDelays, &r.billingDelay, &r.notificationsHeld)
	return r, err
}

// collectCapacity reports nothing while the control database is unavailable, which has an alert of its own.
func (a *API) collectCapacity(s metric.Scrape) {
	r, err := a.capacity.get(context.Background(), "", scrapeTimeout, a.readCapacity)
	if err != nil {
		a.opts.Log.Debug("cannot read the capacity metrics", "err", err)
		return
	}
	for _, c := range r.cells {
		s.Gauge("queengate_cell_clusters", "Clusters in a cell.", float64(c.Clusters), "cell", c.Slug)
		s.Gauge("queengate_cell_committed_messages_per_second", "Sum of the message rates of a cell's clusters.", c.CommittedRate, "cell", c.Slug)
		s.Gauge("queengate_cell_capacity_messages_per_second", "Message rate that a cell can serve, as the operator has set it.", c.Capacity, "cell", c.Slug)
		s.Gauge("queengate_cell_committed_bytes", "Sum of the storage limits of a cell's clusters.", float64(c.CommittedBytes), "cell", c.Slug)
		s.Gauge("queengate_cell_unlimited_storage_clusters", "Clusters of a cell that have no storage limit.", float64(c.UnlimitedStorageClusters), "cell", c.Slug)
		s.Gauge("queengate_cell_capacity_bytes", "Disk space for a cell's database, as the operator has set it; 0 if unknown.", float64(c.CapacityBytes), "cell", c.Slug)
	}
	s.Gauge("queengate_billing_webhook_delay_seconds", "Age of the oldest billing event that an operator webhook has not accepted; 0 if there is none.", r.billingDelay)
	s.Gauge("queengate_notifications_held", "1 while webhooks and email wait, because the control database was restored or copied.",
		float64(oneIf(r.notificationsHeld)))
	for table, bytes := range r.tableBytes {
		s.Gauge("queengate_control_table_bytes", "Size of a table of the control database, with its indexes.", bytes, "table", table)
	}
	for table, seconds := range r.purgeDelays {
		s.Gauge("queengate_control_purge_overdue_seconds", "Time since the oldest row of a table of the control database expired; 0 if none has.", seconds, "table", table)
	}
}
