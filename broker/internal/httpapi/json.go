package httpapi

import (
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/wire"
)

// JSON responds 200 with v. Routes that carry payloads use Reply or JSONVerbatim, which keep their bytes unchanged.
func (x *Exchange) JSON(v any) error { return x.JSONStatus(fasthttp.StatusOK, v) }

// JSONStatus is JSON with another status.
func (x *Exchange) JSONStatus(status int, v any) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode response of %s: %w", x.Route.Pattern, err)
	}
	if len(raw) <= maxPooledResponse {
		x.Reply(status, func(dst []byte) []byte { return append(dst, raw...) })
		return nil
	}
	x.Ctx.SetStatusCode(status)
	x.Ctx.SetContentType(httpkit.ContentTypeJSON)
	x.Ctx.Response.SetBodyRaw(raw)
	return nil
}

// Millis is a time with milliseconds on the wire, null when it is zero.
type Millis time.Time

// MarshalJSON implements json.Marshaler.
func (m Millis) MarshalJSON() ([]byte, error) {
	return AppendTime(nil, time.Time(m)), nil
}

// Pagination echoes the page of a list.
type Pagination struct {
	Limit  int `json:"limit"`
	Offset int `json:"offset"`
}

// Paginate returns the part of all that is on the page.
func Paginate[T any](all []T, page wire.Page) []T {
	from := min(page.Offset, len(all))
	return all[from:min(from+page.Limit, len(all))]
}

// Round rounds a non-negative number to three decimals.
func Round(f float64) float64 { return float64(int64(f*1000+0.5)) / 1000 }

// AppendJSON appends a payload as it was sent, or null when it is gone.
func AppendJSON(dst, payload []byte) []byte {
	if payload == nil {
		return append(dst, "null"...)
	}
	return append(dst, payload...)
}

// AppendInt appends key as it is, followed by n.
func AppendInt(dst []byte, key string, n int64) []byte {
	return strconv.AppendInt(append(dst, key...), n, 10)
}

// AppendTime appends t with milliseconds, or null for the zero time.
func AppendTime(dst []byte, t time.Time) []byte {
	if t.IsZero() {
		return append(dst, "null"...)
	}
	return wire.AppendString(dst, wire.FormatMillis(t))
}

// AppendOptional appends s, or null when it is empty.
func AppendOptional(dst []byte, s string) []byte {
	if s == "" {
		return append(dst, "null"...)
	}
	return wire.AppendString(dst, s)
}
