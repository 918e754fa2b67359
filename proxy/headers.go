package proxy

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/tracing"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// appendHead appends the head of the request a broker gets. Nothing in it is a byte the client sent: path and query
// are written from their parsed form, headers come from an allow-list. wait is the rest of a waiting poll's time, span
// what the broker continues.
func appendHead(dst []byte, ex *exchange, tok *upstream.Token, span tracing.Span, host string, wait time.Duration, bodyLen int) []byte {
	r := ex.route
	dst = append(dst, r.Method...)
	dst = append(dst, ' ')
	dst = wire.AppendPath(dst, r, ex.params)
	switch {
	case r.Cost == wire.CostDelivery:
		q := ex.pop
		if q.Wait {
			q.Timeout, q.TimeoutGiven = wait, true
		}
		dst = append(dst, '?')
		dst = ex.appendPopQuery(dst, q)
	case len(ex.query) > 0:
		dst = append(dst, '?')
		dst, _ = edge.AppendQuery(dst, ex.query) // classify has seen that it is well-formed
	}
	dst = append(dst, " HTTP/1.1\r\nHost: "...)
	dst = append(dst, host...)
	dst = append(dst, "\r\n"...)
	dst = append(dst, tok.Headers...)
	dst = append(dst, wire.HeaderRequestID+": "...)
	dst = append(dst, ex.id...)
	if span.Exists() {
		dst = append(dst, "\r\ntraceparent: "...)
		dst = span.AppendTraceparent(dst)
	}
	if ex.redrive != nil {
		dst = ex.appendRedriveHeader(dst)
	}
	if bodyLen > 0 {
		dst = append(dst, "\r\nContent-Type: application/json"...)
	}
	if bodyLen > 0 || r.Method == fasthttp.MethodPost {
		dst = append(dst, "\r\nContent-Length: "...)
		dst = strconv.AppendInt(dst, int64(bodyLen), 10)
	}
	return append(dst, "\r\n\r\n"...)
}

// names are header names as bytes: they are set on every answer, and fasthttp would normalise a string each time.
var names = struct {
	limitName, limitLimit, limitRemaining, limitReset, limitMode, rateLimitPolicy, rateLimit []byte
}{
	[]byte(wire.HeaderLimitName), []byte(wire.HeaderLimitLimit), []byte(wire.HeaderLimitRemaining),
	[]byte(wire.HeaderLimitReset), []byte(wire.HeaderLimitMode), []byte(wire.HeaderRateLimitPolicy), []byte(wire.HeaderRateLimit),
}

// quotaUnits holds the qu parameter of RateLimit-Policy for each rate that does not count requests, the default unit.
var quotaUnits = func() map[string]string {
	units := map[string]string{}
	for _, d := range plans.Definitions() {
		if unit, ok := strings.CutSuffix(d.Unit, "_per_second"); ok && unit != "requests" {
			units[d.Name] = `;qu="` + unit + `"`
		}
	}
	return units
}()

// setLimitHeaders states the limit closest to refusing. A report without a name states nothing: the plan has no limit
// on the route.
func setLimitHeaders(h *fasthttp.ResponseHeader, r *quota.Report) {
	if r.Name == "" {
		return
	}
	limit := int64(max(0, r.Limit))
	remaining := int64(max(0, math.Floor(r.Remaining)))
	reset := int64(math.Ceil(r.Reset.Seconds()))
	mode := "enforce"
	switch {
	case r.Mode == plans.Shadow:
		mode = "shadow"
	case r.Alone:
		mode = "local"
	}
	var room [96]byte
	text := room[:0]
	set := func(name []byte) {
		h.SetCanonical(name, text)
		text = room[:0]
	}
	text = append(text, r.Name...)
	set(names.limitName)
	text = strconv.AppendInt(text, limit, 10)
	set(names.limitLimit)
	text = strconv.AppendInt(text, remaining, 10)
	set(names.limitRemaining)
	text = strconv.AppendInt(text, reset, 10)
	set(names.limitReset)
	text = append(text, mode...)
	set(names.limitMode)

	// Structured fields of the IETF draft: "req";q=120;w=2 and "req";r=118;t=1. Clients pace themselves by them, so they
	// state only rates.
	if r.Window <= 0 {
		return
	}
	text = append(append(append(text, '"'), r.Name...), `";q=`...)
	text = strconv.AppendInt(text, limit, 10)
	text = strconv.AppendInt(append(text, ";w="...), int64(math.Ceil(r.Window.Seconds())), 10)
	text = append(text, quotaUnits[r.Name]...)
	set(names.rateLimitPolicy)
	text = append(append(append(text, '"'), r.Name...), `";r=`...)
	text = strconv.AppendInt(text, remaining, 10)
	if reset > 0 {
		text = append(text, ";t="...)
		text = strconv.AppendInt(text, reset, 10)
	}
	set(names.rateLimit)
}
