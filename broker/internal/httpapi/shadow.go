package httpapi

import (
	"github.com/queengate/queengate/wire"
)

// HandleWithShadowLimits serves a request whose plan has limits in shadow mode. They are checked like enforced ones, so
// shadow mode reports exactly what enforcement would refuse. A refusal writes nothing, and the request then runs again
// without that limit.
func HandleWithShadowLimits(x *Exchange, handle Handler) error {
	grants := &x.Caller.Caps.Grants
	for {
		err := handle(x)
		if err == nil {
			x.ReportShadowed()
			return nil
		}
		if limit := wire.AsError(err).Limit; limit == nil || !grants.Lift(limit.Name) {
			return err
		}
		x.ReleaseResponse()
		x.Ctx.Response.Header.Del(wire.HeaderTimersHint)
	}
}

// ReportShadowed names the limits in shadow mode that the request has exceeded. A detached pop has no response yet, and
// reports them when it is resumed.
func (x *Exchange) ReportShadowed() {
	if lifted := x.Caller.Caps.Grants.Lifted(); lifted != "" && !x.Parked {
		x.Ctx.Response.Header.Set(wire.HeaderShadowed, lifted)
	}
}
