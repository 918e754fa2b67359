package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	soakQueue      = "soak"
	soakPartitions = 4
	// A message's serial number is its tenant's index times serialsPerTenant, plus its position in the tenant's sequence.
	serialsPerTenant = 100_000_000
	stampEnd         = len(`{"at":`) + stampWidth
)

// soakLedger verifies one tenant's deliveries without listing them. The tenant pushes to its partitions in turn, so the
// number of messages that a partition has delivered determines the next one.
type soakLedger struct {
	tenant    int64
	delivered [soakPartitions]int64
	early     map[int64]bool // jobs that have overtaken their predecessor; nil if the queue is ordered
}

// verify checks a message's tenant, order and content, and reports whether this is its first delivery.
func (l *soakLedger) verify(serial int64, payload []byte) (first bool, err error) {
	n := serial % serialsPerTenant
	delivered := &l.delivered[n%soakPartitions]
	switch {
	case serial/serialsPerTenant != l.tenant:
		return false, fmt.Errorf("tenant %d received message %d of another tenant", l.tenant, serial)
	case len(payload) != payloadBytes || !bytes.Equal(payload[stampEnd:], payloadOf(serial)[stampEnd:]):
		return false, fmt.Errorf("message %d has the wrong payload %q", serial, payload)
	case n/soakPartitions < *delivered || l.early[n]:
		return false, nil
	case n/soakPartitions > *delivered && l.early == nil:
		return false, fmt.Errorf("message %d arrived before its predecessor", serial)
	case n/soakPartitions > *delivered:
		l.early[n] = true
		return true, nil
	}
	*delivered++
	for n += soakPartitions; l.early[n]; n += soakPartitions {
		delete(l.early, n)
		*delivered++
	}
	return true, nil
}

// retryingConn repeats a request after a connection error, a 429 or a 5xx, as a client library does.
type retryingConn struct {
	target  *target
	retries *atomic.Int64
	conn    *conn
}

func (c *retryingConn) do(ctx context.Context, request []byte) ([]byte, error) {
	const loggedRetries = 20
	for deadline := time.Now().Add(patience); ; {
		status, body, err := c.try(request)
		if err == nil && status < 300 {
			return body, nil
		}
		transient := err != nil || status == 429 || status >= 500
		if err == nil {
			err = fmt.Errorf("%d %s", status, body)
		} else {
			c.close()
		}
		if !transient || time.Now().After(deadline) {
			return nil, err
		}
		if c.retries.Add(1) <= loggedRetries {
			fmt.Fprintln(os.Stderr, "soak: retrying after", err)
		}
		if err := sleepUntil(ctx, time.Now().Add(250*time.Millisecond)); err != nil {
			return nil, err
		}
	}
}

func (c *retryingConn) try(request []byte) (status int, body []byte, err error) {
	if c.conn == nil {
		if c.conn, err = c.target.dial(); err != nil {
			return 0, nil, err
		}
	}
	if err := c.conn.SetDeadline(time.Now().Add(patience)); err != nil {
		return 0, nil, err
	}
	return c.conn.do(request)
}

func (c *retryingConn) close() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}

// soakTenant is one producer and one long-polling consumer, each with its own connection.
type soakTenant struct {
	producer, consumer retryingConn
	request            *template
	pushed             int64
	ledger             soakLedger
}

func (t *soakTenant) push(ctx context.Context, due time.Time) error {
	m, serial := t.request, t.ledger.tenant*serialsPerTenant+t.pushed
	m.lane(0, int(t.pushed%soakPartitions))
	t.pushed++
	_, err := t.producer.do(ctx, m.numbered(serial, due))
	return err
}

// consume pops, verifies and acknowledges until ctx ends or a check fails.
func (t *soakTenant) consume(ctx context.Context, r *tenantLoad) error {
	defer t.consumer.close()
	gateway := t.consumer.target
	partitions := soakPartitions
	if r.onePartition {
		partitions = 1
	}
	query := fmt.Sprintf("batch=100&partitions=%d&wait=true&timeout=%d", partitions, cmp.Or(r.pollTimeout, 5*time.Second).Milliseconds())
	pop, ack := gateway.get("/api/v1/pop/queue/"+soakQueue+"?"+query), "/api/v1/ack/batch"
	if r.askNext {
		ack += "?" + withNext + query + "&queue=" + soakQueue
	}
	var got delivery
	var body []byte
	var err error
	for ahead := false; ctx.Err() == nil; {
		if !ahead {
			if body, err = t.consumer.do(ctx, pop); err != nil {
				return fmt.Errorf("pop: %w", err)
			}
		}
		if err := got.read(body); err != nil {
			return err
		}
		if len(got.messages) == 0 {
			continue
		}
		var due []time.Time
		delivered := time.Now()
		for _, m := range got.messages {
			serial, err := strconv.ParseInt(string(m.txn[max(0, len(m.txn)-serialWidth):]), 10, 64)
			if err != nil {
				return err
			}
			_, body, _ = bytes.Cut(body, []byte(`"data":`))
			first, err := t.ledger.verify(serial, body[:min(len(body), payloadBytes)])
			if err != nil {
				return err
			}
			if first {
				due = append(due, time.Unix(0, m.sent))
			}
		}
		r.redelivered.Add(int64(len(got.messages) - len(due)))
		if r.askNext { // the ack's response waits for the next message
			r.record(due, delivered)
		}
		if body, err = t.consumer.do(ctx, gateway.post(ack, got.appendAckBatch(nil, ""))); err != nil {
			return fmt.Errorf("ack: %w", err)
		}
		results, _, _ := bytes.Cut(body, []byte("]"))
		r.rejectedAcks.Add(int64(len(got.messages) - bytes.Count(results, []byte(`"success":true`))))
		if ahead = bytes.Contains(body, []byte(`"leaseId"`)); !r.askNext {
			r.record(due, delivered)
		}
	}
	return nil
}
