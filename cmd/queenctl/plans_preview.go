package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/cmd/queenctl/internal/limittext"
	"github.com/queengate/queengate/wire"
)

// previewRows renders the preview below a plan's changes.
func previewRows(p *wire.PlanPreview) (rows []row) {
	if p == nil {
		return nil
	}
	section := func(title string, impacts []wire.PlanImpact) {
		if len(impacts) > 0 {
			rows = append(rows, row{"  " + title + ", going by the last 24 hours:"}, row{"    CLUSTER", "LIMIT", "ALLOWED", "PEAK", "EFFECT"})
		}
		for _, i := range impacts {
			allowed := limittext.Format(i.Field, &i.Allowed)
			if i.Unlimited {
				allowed = "unlimited"
			}
			rows = append(rows, row{"    " + i.Cluster, i.Limit, allowed, limittext.Format(i.Field, &i.Peak), effect(i)})
		}
	}
	section("Affected", p.Items)
	section("Other limits that restrict now, or would after the change", p.Remaining)
	if len(p.Costs) > 0 {
		rows = append(rows, row{"  Cost, at the usage of the last seven days:"}, row{"    CLUSTER", "THIS MONTH", "A FULL MONTH"})
	}
	for _, c := range p.Costs {
		thisMonth, fullMonth := describeCost(c)
		rows = append(rows, row{"    " + c.Cluster, thisMonth, fullMonth})
	}
	if len(rows) == 0 && p.Clusters > 0 {
		rows = []row{{"  No affected cluster found in the last 24 hours."}}
	}
	for _, warning := range p.Warnings {
		rows = append(rows, row{"  Warning: " + warning})
	}
	return rows
}

func describeCost(c wire.CostChange) (thisMonth, fullMonth string) {
	return c.Before.ThisMonth + " -> " + c.After.ThisMonth + " " + c.Currency, c.Before.FullMonth + " -> " + c.After.FullMonth + " " + c.Currency
}

func effect(i wire.PlanImpact) string {
	var parts []string
	if i.OverNow {
		parts = append(parts, "already over")
	}
	if !i.Unlimited && i.Peak == i.Allowed && i.Refused+i.RefusedBefore+i.Delayed == 0 {
		parts = append(parts, "at the limit")
	}
	if i.Refused > 0 || i.RefusedBefore > 0 {
		parts = append(parts, fmt.Sprintf("%s refused (now %d)", count(i.Refused, "request"), i.RefusedBefore))
	}
	if i.Delayed > 0 {
		parts = append(parts, count(i.Delayed, "request")+" delayed")
	}
	if i.Seconds > 0 {
		parts = append(parts, "during "+count(i.Seconds, "second"))
	}
	return strings.Join(parts, ", ")
}

// clusterPreviewTimeout keeps a slow preview from holding up an urgent change for long.
const clusterPreviewTimeout = 10 * time.Second

// warnOfChange notes what a change would do to a cluster. The update that follows reports an invalid patch.
func (a *app) warnOfChange(ctx context.Context, c *control.Client, cluster string, patch wire.ClusterPatch) {
	ctx, cancel := context.WithTimeout(ctx, clusterPreviewTimeout)
	defer cancel()
	p, err := c.PreviewCluster(ctx, cluster, patch)
	if e, ok := errors.AsType[*control.Error](err); err != nil && (!ok || e.Status >= http.StatusInternalServerError) {
		a.notef("Warning: The preview failed: %v", err)
	}
	for _, i := range p.Items {
		a.notef("Warning: %s would be %s against a peak of %s: %s.", i.Limit, limittext.Format(i.Field, &i.Allowed), limittext.Format(i.Field, &i.Peak), effect(i))
	}
	for _, c := range p.Costs {
		thisMonth, fullMonth := describeCost(c)
		a.notef("Cost: %s this month, %s for a full month.", thisMonth, fullMonth)
	}
	for _, warning := range p.Warnings {
		a.notef("Warning: %s", warning)
	}
}
