package proxy

import (
	"encoding/json"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/proxy/internal/longpoll"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// forwardWaitingFetch forwards a fetch that asked to wait. If admission gave it no parked slot, the broker gets the same
// entries without the wait.
func (g *Gateway) forwardWaitingFetch(ctx *fasthttp.RequestCtx, c *clientConn, body []byte, ask *quota.Ask) {
	if ask.Wait {
		demand := c.ex.load.Demand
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

// fetchAtOnce repeats a waiting fetch that the drain has interrupted, without the wait. It reports false for other requests.
func (g *Gateway) fetchAtOnce(ctx *fasthttp.RequestCtx, c *clientConn, k *upstream.Call, body []byte, ask *quota.Ask) bool {
	var fields map[string]json.RawMessage
	if k.Err() != longpoll.ErrDraining || c.ex.route.Op != wire.OpFetch || json.Unmarshal(body, &fields) != nil {
		return false
	}
	maps.DeleteFunc(fields, func(key string, _ json.RawMessage) bool { return strings.Contains(strings.ToLower(key), "wait") })
	body, err := json.Marshal(fields)
	if err != nil {
		return false
	}
	c.ex.leaveSlot()
	c.ex.hold = 0
	g.callBroker(ctx, c, body, ask)
	return true
}
