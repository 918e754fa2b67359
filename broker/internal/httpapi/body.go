package httpapi

import (
	"bytes"
	"slices"

	"github.com/queengate/queengate/internal/poison"
)

// maxCopiedBody is the largest body that OwnBody copies. A larger one keeps its buffer, so that it is never in memory twice.
const maxCopiedBody = 64 << 10

// OwnBody moves Body out of the server's pooled memory, which the next request of any tenant overwrites. Values parsed from
// it may then outlive the request.
func (x *Exchange) OwnBody() {
	if r := &x.Ctx.Request; len(x.Body) > maxCopiedBody {
		x.Body = slices.Clip(r.SwapBody(nil)) // the spare capacity holds earlier requests
	} else {
		x.Body = bytes.Clone(x.Body)
		poison.Bytes(r.Body())
		r.ResetBody()
	}
}
