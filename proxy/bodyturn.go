package proxy

import (
	"runtime"
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// largeBody is the size from which scanning a plain body takes a turn. A compressed body always takes one, because its
// size says nothing about its cost.
const largeBody = 256 << 10

// newBodyTurns returns the scheduler of the CPU time that clusters spend on bodies (docs/design/fairness.md).
func newBodyTurns(book Book) *fair.Scheduler[uuid.UUID] {
	cores := runtime.NumCPU()
	return fair.NewScheduler(fair.LimitsFor(8*cores, cores), func(id uuid.UUID) fair.Weight { return weightOf(book.Snapshot().ClusterByID(id)) })
}

// readAndMeasure reads, inflates and scans the body. The caller releases it, also after an error.
func (g *Gateway) readAndMeasure(ctx *fasthttp.RequestCtx, c *clientConn) (body *bodyBuffer, ask quota.Ask, e *wire.Error) {
	ex := &c.ex
	g.loads.bodyTurns.Seen(ex.cluster.ID, ex.start)
	if body, e = g.readBody(ctx, c); e != nil {
		return nil, ask, e
	}
	if body == nil {
		ask, e = measure(ex, nil)
		return nil, ask, e
	}
	if ex.headers.Gzip || len(body.b) >= largeBody {
		turn := g.loads.bodyTurns.Begin(ex.cluster.ID, ex.route.Name(), g.cfg.SlotWait, nil)
		if turn == nil {
			e = overloaded("too many of the cluster's large or compressed bodies are waiting; send fewer at once")
			e.Outcome = wire.OutcomeNone
			return body, ask, e
		}
		defer endBodyTurn(turn, time.Now())
	}
	if ex.headers.Gzip {
		if body, e = g.inflate(ex, body); e != nil {
			return nil, ask, e
		}
	}
	ask, e = measure(ex, body.b)
	return body, ask, e
}

// endBodyTurn ends a turn. A slow one lasts as long again while its request goes on, to pay for the broker's scan of the
// same bytes, which takes no turn on routes with shared commits.
func endBodyTurn(turn *fair.Turn[uuid.UUID], began time.Time) {
	if took := time.Since(began); took >= fair.SlowAfter {
		time.AfterFunc(took, turn.End)
		return
	}
	turn.End()
}
