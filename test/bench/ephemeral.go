package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

func (w *world) ephemeral() group {
	t := w.broker
	durablePop := onFresh("drain", func(q string) func(context.Context, time.Duration) (sample, error) {
		return t.drain(q, drainage{consumers: producers, query: "batch=1", lanes: drainLanes, messages: singles})
	})
	return group{
		name: "ephemeral",
		cases: []kase{
			{"durable-push", "durable push of 1, 64 producers", freshPush(t, production{producers: producers, batch: 1})},
			{"ephemeral-push", "the same to a full ephemeral queue that drops its oldest", t.onEphemeral(t.ephemeralProducer)},
			{"durable-pop", "durable pop of 1 and ack, 64 consumers", durablePop},
			{"ephemeral-pop", "the same from an ephemeral queue", t.onEphemeral(t.ephemeralConsumer)},
		},
		ratios: []ratio{
			{"push, ephemeral / durable", "ephemeral-push", "durable-push", 2, 2},
			{"pop and ack, ephemeral / durable", "ephemeral-pop", "durable-pop", 2, 2},
		},
	}
}

var errEphemeralEmpty = errors.New("the queue is empty")

// onEphemeral fills a queue, then has each client repeat its step until the time is over or the queue is empty.
func (t *target) onEphemeral(client func(*conn, int) (step func() error)) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, d time.Duration) (sample, error) {
		conns, hangUp, err := t.connect(producers)
		if err != nil {
			return sample{}, err
		}
		defer hangUp()
		config := fmt.Appendf(nil, `{"queue":"bench","options":{"maxLength":%d,"maxBytes":%d,"policy":"dropOldest"}}`, singles, 128<<20)
		err = conns[0].expect(201, "configure", t.post("/api/v1/ephemeral/configure", config))
		for lane := 0; lane < producers && err == nil; lane++ {
			err = conns[0].expect(201, "fill", t.ephemeralPush(lane, singles/producers))
		}
		if err != nil {
			return sample{}, err
		}
		ctx, cancel := context.WithTimeout(ctx, d)
		defer cancel()
		latencies := make([][]time.Duration, producers)
		window := t.w.open()
		err = workers(producers, func(i int) error {
			for step := client(conns[i], i); ctx.Err() == nil; {
				began := time.Now()
				if err := step(); errors.Is(err, errEphemeralEmpty) {
					break
				} else if err != nil {
					return err
				}
				latencies[i] = append(latencies[i], time.Since(began))
			}
			return nil
		})
		all := slices.Concat(latencies...)
		s := window.close(int64(len(all)))
		s.p50, s.p99 = percentiles(all)
		return s, errors.Join(err, conns[0].expect(200, "reset", t.post("/api/v1/ephemeral/reset", []byte(`{"queue":"bench"}`))))
	}
}

func (t *target) ephemeralPush(lane, n int) []byte {
	messages := strings.Repeat(`,{"payload":`+string(nextPayload())+`}`, n)[1:]
	return t.post("/api/v1/ephemeral/push", fmt.Appendf(nil, `{"queue":"bench","partition":"p%d","messages":[%s]}`, lane, messages))
}

func (t *target) ephemeralProducer(c *conn, lane int) func() error {
	push := t.ephemeralPush(lane, 1)
	return func() error { return c.expect(201, "push", push) }
}

func (t *target) ephemeralConsumer(c *conn, _ int) func() error {
	pop := t.get("/api/v1/ephemeral/pop?queue=bench")
	var ack, request []byte
	return func() error {
		status, body, err := c.do(pop)
		if err != nil || status != 200 {
			return errors.Join(err, fmt.Errorf("pop: %d %s", status, body))
		}
		_, message, found := bytes.Cut(body, []byte(`"id":`))
		if !found {
			return errEphemeralEmpty
		}
		id, _, _ := bytes.Cut(message, []byte(","))
		ack = fmt.Appendf(ack[:0], `{"queue":"bench","acks":[{"id":%s}]}`, id)
		request = t.postTo(request[:0], "/api/v1/ephemeral/ack", ack)
		if status, body, err = c.do(request); err == nil && !bytes.Contains(body, []byte(`"acked"`)) {
			err = fmt.Errorf("ack: %d %s", status, body)
		}
		return err
	}
}
