package proxy

import (
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/proxy/internal/upstream"
)

// retryAfterRejection reports whether b rejected the gateway's key and another broker may accept it. If so, it counts the
// attempt. A broker checks the key before it does anything, so even a write can be repeated.
func (call *brokerCall) retryAfterRejection(b *upstream.Broker, a *upstream.Response, key uint64) bool {
	if a.Status() != fasthttp.StatusUnauthorized || len(call.tried)+1 >= maxBrokerAttempts {
		return false
	}
	if next := call.nextBroker(key); next == nil || next.RejectsKey() {
		return false
	}
	call.tried, call.lastErr = append(call.tried, b), b.Rejection()
	return true
}
