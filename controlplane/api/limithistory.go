package control

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/queengate/queengate/proxy/demand"
	"github.com/queengate/queengate/wire"
)

// historyWindows keep a history under 400 points.
var historyWindows = map[string]struct{ length, step time.Duration }{
	"1h":  {time.Hour, 10 * time.Second},
	"24h": {demand.Window, 5 * time.Minute},
}

var historyLimits = strings.Join(demand.HistoryLimits(), ", ")

func getLimitHistory(c *call) (out wire.LimitHistory, _ error) {
	limit := c.r.PathValue("limit")
	if !slices.Contains(demand.HistoryLimits(), limit) {
		return out, fieldError(wire.NotFound, "limit", "no history is recorded under this name; expected one of "+historyLimits)
	}
	if err := c.checkChoice("window", "1h", "24h"); err != nil {
		return out, err
	}
	cluster, _, err := enforcedCluster(c)
	if err != nil {
		return out, err
	}
	window := historyWindows[cmp.Or(c.query.Get("window"), "1h")]
	query := demand.HistoryQuery{Cluster: cluster, Limit: limit, Window: window.length, Step: window.step}
	if c.console {
		query.Reader = c.tenant
	}
	return c.api.demand.History(c.ctx, query, time.Now())
}
