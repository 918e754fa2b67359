package proxy

import (
	"context"
	"encoding/json"
	"maps"
	"strings"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// This file ends waiting requests early without failing them or stranding their leases. See docs/design/gateway.md.

// releaseTimeout bounds the release of an undelivered lease.
const releaseTimeout = 2 * time.Second

// Cancel ends a parked request. A poll still reads its broker's response, which may carry a lease.
func (p *parkedPoll) Cancel(cause error) {
	switch {
	case !p.pops:
		p.Call.Cancel(cause)
	case cause == errDraining:
		p.Interrupt(cause, p.drainGrace())
	default:
		p.Interrupt(cause, p.conn.gateway.cfg.abandonGrace)
	}
}

// drainGrace is how long the request may go on after the drain has begun.
func (p *parkedPoll) drainGrace() time.Duration { return p.conn.gateway.cfg.DrainTime / 2 }

// drain ends a parked request because the gateway stops. A request that waits for its rate limit may still get its turn.
func (p *parkedPoll) drain() {
	if p.delayed && !p.pops {
		time.AfterFunc(p.drainGrace(), func() { p.Cancel(errDraining) })
		return
	}
	p.Cancel(errDraining)
}

// lastResponse handles the response to a canceled poll. It returns the response if the client should still get it.
func (p *poll) lastResponse(from *upstream.Broker, a *upstream.Response) *upstream.Response {
	ex := &p.conn.ex
	switch ok := a.Status() == fasthttp.StatusOK; {
	case ok && p.Err() == errDraining:
		return a
	case ok && ex.route.Op != wire.OpEphemeralPop:
		if err := p.gateway.releaseLease(ex, from, a); err != nil {
			p.gateway.log.Warn("cannot release an undelivered lease; it will expire", "request_id", ex.id, "err", err)
		}
	}
	a.Abort()
	return nil
}

// releaseLease gives back the messages of a pop response that no client will see, without using up their retries.
func (g *Gateway) releaseLease(ex *exchange, from *upstream.Broker, a *upstream.Response) error {
	type ack struct {
		TransactionID string `json:"transactionId"`
		PartitionID   string `json:"partitionId"`
		LeaseID       string `json:"leaseId"`
		Status        string `json:"status"`
	}
	var popped struct {
		LeaseID  string `json:"leaseId"`
		Messages []ack  `json:"messages"`
	}
	if a.Size() == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	if err := a.SetReadDeadline(time.Now().Add(releaseTimeout)); err != nil {
		return err
	}
	if err := json.NewDecoder(a.HTTP.BodyStream()).Decode(&popped); err != nil || popped.LeaseID == "" {
		return err
	}
	var firsts []ack // a retry of a partition's first message releases the rest
	for _, m := range popped.Messages {
		if n := len(firsts); n == 0 || firsts[n-1].PartitionID != m.PartitionID {
			firsts = append(firsts, ack{m.TransactionID, m.PartitionID, popped.LeaseID, "retry"})
		}
	}
	body, err := json.Marshal(struct {
		Group string `json:"consumerGroup,omitempty"`
		Acks  []ack  `json:"acknowledgments"`
	}{ex.pop.Group, firsts})
	if err != nil {
		return err
	}
	return g.cells.askBroker(ctx, from, ex.cluster, fasthttp.MethodPost, "/api/v1/ack/batch", body, new(any))
}

// fetchAtOnce repeats a waiting fetch that the drain has interrupted, without the wait. It reports false for other requests.
func (g *Gateway) fetchAtOnce(ctx *fasthttp.RequestCtx, c *clientConn, k *upstream.Call, body []byte, ask *quota.Ask) bool {
	var fields map[string]json.RawMessage
	if k.Err() != errDraining || c.ex.route.Op != wire.OpFetch || json.Unmarshal(body, &fields) != nil {
		return false
	}
	maps.DeleteFunc(fields, func(key string, _ json.RawMessage) bool { return strings.Contains(strings.ToLower(key), "wait") })
	body, err := json.Marshal(fields)
	if err != nil {
		return false
	}
	g.slots.leave(&c.ex)
	c.ex.hold = 0
	g.callBroker(ctx, c, body, ask)
	return true
}
