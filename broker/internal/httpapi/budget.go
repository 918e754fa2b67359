package httpapi

import (
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/wire"
)

// ResponseBudget limits the memory of responses that carry payloads or long lists.
type ResponseBudget struct {
	*fair.Bytes[uuid.UUID]
	Wait time.Duration // how long a request waits for memory
}

// Every route that returns payloads reserves memory before it reads them and keeps it until the response is sent
// (docs/design/fairness.md).

const (
	// EnvelopeBytes estimates the JSON around one payload.
	EnvelopeBytes = 512
	// smallResponse fits a socket's send buffer, so a slow client cannot keep it in memory.
	smallResponse = 16 << 10
	// maxPooledResponse keeps large buffers out of the server's pool, where no budget counts them.
	maxPooledResponse = 1 << 20
)

// ErrResponseBudget rejects a request that timed out waiting for response memory.
var ErrResponseBudget = &wire.Error{Code: wire.BrokerOverloaded, Detail: "too many large responses are being sent; try again", RetryAfter: time.Second}

// ReserveResponse waits for size bytes of the response budget, without holding a turn. It replaces an earlier reservation.
func (x *Exchange) ReserveResponse(size int64) error {
	x.ReleaseResponse()
	budget := x.resources.Responses
	if size <= 0 || budget.TryAcquire(x.Caller.Tenant, size) {
		x.Reserved = size
		return nil
	}
	hadTurn := x.EndTurn()
	if !budget.Acquire(x.Caller.Tenant, size, budget.Wait, nil) {
		return ErrResponseBudget
	}
	x.Reserved = size
	if hadTurn {
		return x.TakeTurn()
	}
	return nil
}

// TryGrowResponse raises the request's reservation to at least size bytes, if that needs no wait.
func (x *Exchange) TryGrowResponse(size int64) bool {
	budget, tenant, more := x.resources.Responses, x.Caller.Tenant, size-x.Reserved
	if more <= 0 {
		return true
	}
	if !budget.TryAcquire(tenant, more) {
		return false
	}
	// Merge the two reservations. The budget caps what each one counts, so their sizes cannot just be added.
	budget.Resize(tenant, x.Reserved, size)
	budget.Resize(tenant, more, 0)
	x.Reserved = size
	return true
}

// ReadWithinBudget runs read, which must have no side effects, and reserves the size of its response unless read has made
// a reservation. A response that does not fit is discarded, and built again once there is room.
func (x *Exchange) ReadWithinBudget(read Handler) error {
	if err := read(x); err != nil || x.Reserved > 0 {
		return err
	}
	size := int64(x.ResponseSize())
	if size <= smallResponse {
		return nil
	}
	if x.resources.Responses.TryAcquire(x.Caller.Tenant, size) {
		x.Reserved = size
		return nil
	}
	x.DiscardResponse()
	x.Ctx.Response.Header.Del(fasthttp.HeaderAge)
	if err := x.ReserveResponse(size); err != nil {
		return err
	}
	return read(x)
}

// ReleaseResponse returns the request's reservation, if it has one.
func (x *Exchange) ReleaseResponse() {
	if x.Reserved > 0 {
		x.resources.Responses.Resize(x.Caller.Tenant, x.Reserved, 0)
		x.Reserved = 0
	}
}

// HoldUntilSent replaces the estimate of a finished request with the size of its response.
func (x *Exchange) HoldUntilSent() {
	if x.Reserved == 0 {
		return
	}
	size := int64(x.ResponseSize())
	if size <= smallResponse {
		x.ReleaseResponse()
		return
	}
	x.resources.Responses.Resize(x.Caller.Tenant, x.Reserved, size)
	x.Reserved = size
	x.Ctx.SetUserValue("response budget", sending{x})
}

// sending is a response being written. fasthttp closes a request's user values when the write has ended or failed.
type sending struct {
	x *Exchange
}

// Close implements io.Closer.
func (s sending) Close() error {
	s.x.ReleaseResponse()
	return nil
}

// ReplySized is Reply with status 200 for a body of about size bytes.
func (x *Exchange) ReplySized(size int, fill func(dst []byte) []byte) {
	if size <= maxPooledResponse {
		x.Reply(fasthttp.StatusOK, fill)
		return
	}
	x.Ctx.Response.Header.SetContentType(httpkit.ContentTypeJSON)
	x.Ctx.Response.SetBodyRaw(fill(make([]byte, 0, size+smallResponse)))
}
