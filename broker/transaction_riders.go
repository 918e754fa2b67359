package broker

import (
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/jobid"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/wire"
)

// prepareRiders checks a transaction's key-value and timer operations, its riders, against the pause switches and the
// plan.
func (t *transactionCall) prepareRiders(x *httpapi.Exchange) (err error) {
	if len(t.req.KV) > 0 {
		if t.in.KV, err = t.b.kv.Prepare(x, t.req.KV); err != nil {
			return err
		}
	}
	return t.prepareTimers()
}

func (t *transactionCall) prepareTimers() (err error) {
	if len(t.req.Timers) == 0 {
		return nil
	}
	t.in.Timers, err = t.b.timers.Prepare(t.caller, t.req.Timers)
	if e := wire.AsError(err); e != nil && e.Code == wire.TimerHorizonExceeded {
		t.rejected = &rejection{wire.ReasonTimerHorizon, e.Text(), -1, e.Code}
		return nil
	}
	if err != nil || !t.markSuccessors() {
		return err
	}
	t.in.Rules = new(jobid.Rules)
	return t.prepareTimers() // the check of the ids depends on their rule
}

// refuseTransaction responds 403 instead of the usual 503 when key-value or timer operations are paused, so that SDKs do
// not retry while their leases expire. It returns other errors unchanged.
func refuseTransaction(x *httpapi.Exchange, err error) error {
	e := wire.AsError(err)
	if e.Code != wire.KVDisabled && e.Code != wire.TimersDisabled {
		return err
	}
	httpkit.WriteError(x.Ctx, e, x.RequestID)
	x.Ctx.SetStatusCode(fasthttp.StatusForbidden)
	return nil
}

func (t *transactionCall) appendRiderResults(response []byte) []byte {
	var kv []wire.KVResult
	if t.in.KV != nil {
		kv = t.in.KV.Results
	}
	return wire.AppendRiderResults(response, t.req, kv, t.verdict.Timers)
}
