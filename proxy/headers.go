package proxy

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/telemetry/tracing"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/edge"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// appendRequestHeaders appends the request line and headers for a broker. None of it is copied from the client: path and
// query are written from their parsed form. wait is the remaining time of a long poll, and span the trace that the broker
// continues.
func appendRequestHeaders(
	dst []byte, ex *exchange, tok *upstream.Token, span tracing.Span, host string, wait time.Duration, bodyLen int,
) []byte {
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
	case ex.next != nil:
		dst = ex.next.appendQuery(append(dst, '?'))
	case len(ex.query) > 0:
		dst = append(dst, '?')
		dst, _ = edge.AppendQuery(dst, ex.query) // classify has validated it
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
	if r.Op == wire.OpRedrive && ex.headers.RepeatKey != uuid.Nil {
		dst = append(dst, "\r\n"+wire.HeaderIdempotencyKey+": "+ex.headers.RepeatKey.String()...)
	}
	if ex.next != nil {
		dst = ex.next.appendWaitHeader(dst)
	}
	if ex.mayOfferPrefetch() {
		dst = append(dst, "\r\n"+wire.HeaderPrefetch+": true"...)
	}
	if ex.hasPopID() {
		dst = append(dst, "\r\n"+wire.HeaderPopID+": "...)
		dst = append(dst, ex.headers.PopID.String()...)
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

// names are header names as bytes: they are set on every response, and fasthttp would normalise a string each time.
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

// setLimitHeaders describes the limit closest to refusing, if the plan has one for the route.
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
	case r.Degraded:
		mode = "local"
	}
	var room [96]byte
	h.SetCanonical(names.limitName, append(room[:0], r.Name...))
	h.SetCanonical(names.limitLimit, strconv.AppendInt(room[:0], limit, 10))
	h.SetCanonical(names.limitRemaining, strconv.AppendInt(room[:0], remaining, 10))
	h.SetCanonical(names.limitReset, strconv.AppendInt(room[:0], reset, 10))
	h.SetCanonical(names.limitMode, append(room[:0], mode...))

	// Structured fields of the IETF draft: "req";q=120;w=2 and "req";r=118;t=1. Clients pace themselves by them, so they
	// state only rates.
	if r.Window <= 0 {
		return
	}
	name := append(append(append(room[:0], '"'), r.Name...), '"')
	text := strconv.AppendInt(append(name, ";q="...), limit, 10)
	text = strconv.AppendInt(append(text, ";w="...), int64(math.Ceil(r.Window.Seconds())), 10)
	h.SetCanonical(names.rateLimitPolicy, append(text, quotaUnits[r.Name]...))
	text = strconv.AppendInt(append(name, ";r="...), remaining, 10)
	if reset > 0 {
		text = strconv.AppendInt(append(text, ";t="...), reset, 10)
	}
	h.SetCanonical(names.rateLimit, text)
}
