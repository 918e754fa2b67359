package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
)

// leasePaths are the operations on leases other than acks.
func (w *world) leasePaths() []pathRow {
	return []pathRow{
		{
			name: "lost-pop", feature: "Releasing a lost pop", via: "HTTP",
			input: "A queue of %d partitions", yardstick: "Releasing a delivered message",
			small: sizeRange{5, 50}, large: sizeRange{50_000, 100_000}, run: w.releaseLostPops,
		},
		{
			name: "required-leases", feature: "A transaction with `requiredLeases`", via: "HTTP",
			input: "%d leases", yardstick: "One that pushes as many messages",
			small: sizeRange{100, 200}, large: sizeRange{2000, 4000}, run: w.requireLeases,
		},
	}
}

func (w *world) releaseLostPops(ctx context.Context, partitions int) (pathCosts, error) {
	const pops = 200
	queue := fresh("lost")
	if err := w.gateway.fill(queue, partitions, max(partitions, 10*pops)); err != nil {
		return pathCosts{}, err
	}
	if err := w.subscribe(ctx, queue, "workers", "all"); err != nil {
		return pathCosts{}, err
	}
	c, err := w.gateway.consumer(queue, "batch=1&wait=true&subscriptionMode=all", "workers")
	if err != nil {
		return pathCosts{}, err
	}
	defer c.c.Close()
	// Each round also completes a message, because a broker releases the same one only three times.
	rounds := func(popAndRelease func() error) (time.Duration, error) {
		return w.serverCPU(pops, func() (err error) {
			for i := 0; i < pops && err == nil; i++ {
				err = errors.Join(popAndRelease(), c.pop(), c.ack())
			}
			return err
		})
	}
	measured, err := rounds(func() error {
		id := uuid.NewString()
		pop := strings.Replace(string(c.request), "\r\n", "\r\nX-Pop-Id: "+id+"\r\n", 1)
		if err := c.c.expect(200, "pop", []byte(pop)); err != nil {
			return err
		}
		return c.post(200, "/api/v1/lost-pops/release", fmt.Appendf(nil, `{"queue":%q,"consumerGroup":"workers","popIds":[%q]}`, queue, id))
	})
	yardstick, yardstickErr := rounds(func() error {
		if err := c.pop(); err != nil {
			return err
		}
		return c.settle("/api/v1/ack/batch", []byte(strings.ReplaceAll(string(c.got.appendAckBatch(nil, c.group)), "completed", "retry")))
	})
	return cpuCosts(measured, yardstick, "round"), errors.Join(err, yardstickErr)
}

func (w *world) requireLeases(_ context.Context, count int) (pathCosts, error) {
	queue := fresh("required")
	if err := w.gateway.fill(queue, count, count); err != nil {
		return pathCosts{}, err
	}
	c, err := w.gateway.consumer(queue, "batch=1&wait=true&leaseSeconds=600", "")
	if err != nil {
		return pathCosts{}, err
	}
	defer c.c.Close()
	leases := make([]string, count)
	for i := range leases {
		if err := c.pop(); err != nil {
			return pathCosts{}, err
		}
		leases[i] = string(c.got.lease)
	}
	transaction := func(messages int, leases []string) (time.Duration, error) {
		items := slices.Repeat([]string{fmt.Sprintf(`{"queue":"%s-next","payload":%s}`, queue, nextPayload())}, messages)
		const format = `{"operations":[{"type":"push","items":[%s]}],"requiredLeases":["%s"]}`
		body := fmt.Appendf(nil, format, strings.Join(items, ","), strings.Join(leases, `","`))
		return w.serverCPUPerStep(func() error { return c.settle("/api/v1/transaction", body) })
	}
	measured, err := transaction(1, leases)
	yardstick, yardstickErr := transaction(count, leases[:1])
	return cpuCosts(measured, yardstick, "transaction"), errors.Join(err, yardstickErr)
}
