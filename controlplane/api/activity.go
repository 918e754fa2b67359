package control

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/go-json-experiment/json"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

func activityRoutes() []route {
	return []route{
		{
			method: "GET", admin: "/activity", scope: scopeUsage, query: []string{"window", "points"}, handler: noBody(getActivity),
			parameterDocs: map[string]string{"points": "true adds the requests over time, which takes up to ten times as long."},
			summary:       "List the top clusters by traffic, storage and refusals, and the traffic of each cell",
		},
		{
			method: "GET", console: "/maintenance", role: roleMember, apiKeys: true, handler: noBody(getClusterMaintenance),
			summary: "Get which of the cluster's operations an operator has paused",
		},
	}
}

// activityWindow is summed from the usage rows of one period, so that a cluster has at most 25 per key and operation.
// Its points have a period of their own, because an hour's chart needs minutes.
type activityWindow struct {
	length, step        time.Duration
	period, pointPeriod string
}

var activityWindows = map[string]activityWindow{
	"5m":  {5 * time.Minute, time.Minute, "minute", "minute"},
	"1h":  {time.Hour, time.Hour, "hour", "minute"},
	"24h": {24 * time.Hour, time.Hour, "hour", "hour"},
}

const selectActivity = `WITH used AS MATERIALIZED (
		SELECT c.slug AS cluster, t.slug AS tenant, c.plan_code AS plan, c.cell, u.*
		FROM (SELECT cluster_id, sum(requests) AS requests, sum(refusals) AS refusals, sum(messages_stored) AS messages_stored,
				sum(messages_delivered) AS messages_delivered, sum(bytes_in) AS bytes_in, sum(bytes_out) AS bytes_out,
				max(retained_bytes) + max(kv_bytes) AS storage_bytes
			FROM queengate.usage_all WHERE period = $1 AND start BETWEEN $2 AND $3 GROUP BY 1) u
		JOIN queengate.clusters c ON c.id = u.cluster_id JOIN queengate.tenants t ON t.id = c.tenant_id)
	SELECT json_build_object(
		'by_traffic', ARRAY(SELECT u FROM used u WHERE requests + messages_stored + messages_delivered > 0
			ORDER BY requests + messages_stored + messages_delivered DESC, cluster LIMIT 10),
		'by_storage', ARRAY(SELECT u FROM used u WHERE storage_bytes > 0 ORDER BY storage_bytes DESC, cluster LIMIT 10),
		'by_refusals', ARRAY(SELECT u FROM used u WHERE refusals > 0 ORDER BY refusals DESC, cluster LIMIT 10),
		'cells', ARRAY(SELECT r FROM (
			SELECT c.slug AS cell, c.status, sum(requests) AS requests, sum(refusals) AS refusals, sum(messages_stored) AS messages_stored,
				sum(messages_delivered) AS messages_delivered, sum(bytes_in) AS bytes_in, sum(bytes_out) AS bytes_out,
				sum(storage_bytes) AS storage_bytes
			FROM queengate.cells c LEFT JOIN used u ON u.cell = c.slug GROUP BY 1, 2) r ORDER BY cell))`

// selectActivityPoints sums all clusters by period. In some time zones a tenant's hours start at half past, and count for that UTC hour.
const selectActivityPoints = `SELECT to_json(ARRAY(SELECT p FROM (
		SELECT start AT TIME ZONE 'UTC' AS at, coalesce(requests, 0) AS requests, coalesce(refusals, 0) AS refusals
		FROM generate_series($2::timestamp, $3::timestamp, ('1 ' || $1)::interval) start
		LEFT JOIN (SELECT date_trunc($1, start) AS start, sum(requests) AS requests, sum(refusals) AS refusals
			FROM queengate.usage_all
			WHERE period = $1 AND start BETWEEN $2 AND $3 AND op <> 'storage' AND cluster_id IN (SELECT id FROM queengate.clusters)
			GROUP BY 1) u USING (start)) p ORDER BY at))`

func getActivity(c *call) (out wire.Activity, err error) {
	if err := c.checkChoice("window", "5m", "1h", "24h"); err != nil {
		return out, err
	}
	if err := c.checkChoice("points", "true", "false"); err != nil {
		return out, err
	}
	c.flushUsage()
	a, window := c.api, cmp.Or(c.query.Get("window"), "5m")
	points := c.query.Get("points") == "true"
	out, err = a.activity.get(c.ctx, fmt.Sprint(window, points), requestTimeout, func(ctx context.Context) (wire.Activity, error) {
		report, err := a.loadActivity(ctx, activityWindows[window])
		if err == nil && points {
			report.Points, err = a.loadActivityPoints(ctx, activityWindows[window].pointPeriod, report.From, report.To)
		}
		return report, err
	})
	if err != nil {
		return out, err
	}
	out.Cells = slices.Clone(out.Cells)
	var asking sync.WaitGroup
	for i, cell := range out.Cells {
		if cell.Status != "dead" {
			asking.Go(func() {
				if switches, err := a.cellMaintenance(c.ctx, cell.Cell); err == nil {
					out.Cells[i].Maintenance = &switches
				}
			})
		}
	}
	asking.Wait()
	return out, nil
}

func (a *API) loadActivity(ctx context.Context, w activityWindow) (out wire.Activity, err error) {
	out.To = time.Now().UTC()
	out.From = out.To.Add(-w.length).Truncate(w.step)
	var text []byte
	row := pg.Wrap(a.opts.Pool).QueryRow(ctx, selectActivity, w.period, out.From, out.To.Add(time.Minute))
	if err := row.Scan(&text); err != nil {
		return out, err
	}
	if err := json.Unmarshal(text, &out); err != nil {
		return out, err
	}
	for i, cluster := range out.ByRefusals {
		if out.ByRefusals[i].Cause, err = a.refusals.MainCause(ctx, cluster.ClusterID, out.From); err != nil {
			return out, err
		}
	}
	return out, nil
}

func (a *API) loadActivityPoints(ctx context.Context, period string, from, to time.Time) (points []wire.ActivityPoint, err error) {
	var text []byte
	row := pg.Wrap(a.opts.Pool).QueryRow(ctx, selectActivityPoints, period, from, to)
	if err := row.Scan(&text); err != nil {
		return nil, err
	}
	err = json.Unmarshal(text, &points)
	return points, err
}

func (a *API) cellMaintenance(ctx context.Context, cell string) (wire.CellMaintenance, error) {
	return a.maintenance.get(ctx, cell, brokerTimeout, func(ctx context.Context) (wire.CellMaintenance, error) {
		return a.opts.Gateway.Cells().Maintenance(ctx, cell, wire.CellMaintenance{})
	})
}

func getClusterMaintenance(c *call) (out wire.CellMaintenance, _ error) {
	cluster, err := getCluster(c)
	if err != nil {
		return out, err
	}
	if out, err = c.api.cellMaintenance(c.ctx, cluster.Cell); err != nil {
		return out, wire.Wrap(wire.BrokerUnavailable, err) // tenants do not see the addresses in err
	}
	return out, nil
}
