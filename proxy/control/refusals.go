package control

import (
	"strings"
	"time"

	"github.com/queengate/queengate/wire"
)

func refusalRoutes() []route {
	return []route{{
		method: "GET", admin: "/refusals/{request_id}", scope: scopeClusters, orScope: scopeUsage, console: "/refusals/{request_id}", role: roleMember,
		summary: "Explain a request that was refused in the last 24 hours", handler: noBody(getRefusal),
	}}
}

func getRefusal(c *call) (wire.Refusal, error) {
	return c.api.refusals.Find(c.ctx, asID(strings.TrimSpace(c.r.PathValue("request_id"))), c.cluster, time.Now())
}
