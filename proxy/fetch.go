package proxy

import (
	"strconv"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// forwardWaitingFetch forwards a fetch that asked to wait. If admission gave it no parked slot, the broker gets the same
// entries without the wait.
func (g *Gateway) forwardWaitingFetch(ctx *fasthttp.RequestCtx, c *clientConn, body []byte, ask *quota.Ask) {
	if ask.Wait {
		demand := c.ex.load.demand
		demand.Park(time.Now())
		defer func() { demand.Unpark(time.Now()) }()
	} else {
		r, _ := wire.ScanFetch(body) // measure has accepted it
		body = appendFetch(make([]byte, 0, len(body)), r.Entries)
	}
	g.callBroker(ctx, c, body, ask)
}

// appendFetch appends the body of a fetch that does not wait.
func appendFetch(dst []byte, entries []wire.FetchEntry) []byte {
	dst = append(dst, `{"entries":[`...)
	for i, e := range entries {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = wire.AppendString(append(dst, `{"queue":`...), e.Queue)
		dst = wire.AppendString(append(dst, `,"partition":`...), e.Partition)
		dst = strconv.AppendInt(append(dst, `,"offset":`...), e.Offset, 10)
		dst = strconv.AppendInt(append(dst, `,"maxBytes":`...), e.MaxBytes, 10)
		dst = append(dst, '}')
	}
	return append(dst, "]}"...)
}
