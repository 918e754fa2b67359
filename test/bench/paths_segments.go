package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/queengate/queengate/internal/testkit/benchdata"
)

const (
	largeJobBytes = 10_000
	deadJobBytes  = 1000
	// pathJobs is the least number of jobs over which a row of this file is measured.
	pathJobs = 3000
)

// segmentPaths are the reads and writes whose cost must not depend on how many messages were pushed at once.
func (w *world) segmentPaths() []pathRow {
	small, large := sizeRange{200, 300}, sizeRange{700, 800}
	return []pathRow{
		{
			name: "large-push", feature: "Pushing", via: "HTTP",
			input: "10 KB jobs, %d in a request", yardstick: "10 in a request", small: small, large: large,
			run: againstPushesOf(10, "job", w.pushCost),
		},
		{
			name: "large-push-jobs", feature: "Consuming jobs, 64 leases in a pop", via: "HTTP",
			input: "10 KB jobs, pushed %d at a time", yardstick: "Pushed 20 at a time", small: small, large: large,
			run: againstPushesOf(20, "job", w.settleCost(largeJobBytes, "completed")),
		},
		{
			name: "large-push-page", feature: "A page of 25 messages", via: "HTTP",
			input: "10 KB jobs, pushed %d at a time", yardstick: "Pushed 20 at a time", small: small, large: large,
			run: againstPushesOf(20, "page", w.pageCost),
		},
		{
			name: "large-push-backlog", feature: "Consuming ordered partitions, batch=1", via: "HTTP",
			input: "%d partitions, each with a push of 1 MB", yardstick: "Pushed in requests of 100 KB",
			small: sizeRange{30, 40}, large: sizeRange{60, 80}, run: w.partitionBacklog,
		},
		{
			name: "large-push-dead-letters", feature: "Dead-lettering in ack batches", via: "HTTP",
			input: "1 KB jobs, pushed %d at a time", yardstick: "Pushed 10 at a time", small: small, large: large, target: 2.5,
			run: againstPushesOf(10, "job", w.settleCost(deadJobBytes, "dlq")),
		},
		{
			name: "kafka-fetch-replays", feature: "Fetching past replays for another group", via: "Kafka",
			input: "50,000 records and %d replays", yardstick: "Pops and acks of 100",
			small: sizeRange{50, 100}, large: sizeRange{2000, 3000}, run: w.fetchPastReplays,
		},
	}
}

// againstPushesOf compares a cost for pushes of the drawn size with that for pushes of yardstick messages.
func againstPushesOf(yardstick int, per string, cost func(int) (time.Duration, error)) func(context.Context, int) (pathCosts, error) {
	return func(_ context.Context, perPush int) (pathCosts, error) {
		measured, err := cost(perPush)
		if err != nil {
			return pathCosts{}, err
		}
		reference, err := cost(yardstick)
		return cpuCosts(measured, reference, per), err
	}
}

// pushOrders stores n messages of a size in one partition, in requests of perPush.
func (t *target) pushOrders(queue, partition string, n, size, perPush int) error {
	for first := 0; first < n; first += perPush {
		items := make([]string, min(perPush, n-first))
		for i := range items {
			items[i] = fmt.Sprintf(`{"queue":%q,"partition":%q,"payload":%s}`, queue, partition, benchdata.Order(first+i, size))
		}
		if err := t.call("POST", "/api/v1/push", `{"items":[`+strings.Join(items, ",")+`]}`, nil); err != nil {
			return err
		}
	}
	return nil
}

// newJobQueue returns an unordered queue with n jobs.
func (t *target) newJobQueue(n, size, perPush int) (string, error) {
	queue := fresh("jobs")
	if err := t.configure(queue, `{"unordered":true}`); err != nil {
		return "", err
	}
	return queue, t.pushOrders(queue, "Default", n, size, perPush)
}

// settleSingly pops at least n messages for a group, each with a lease of its own, and acknowledges each pop in one batch.
// It returns their number.
func (t *target) settleSingly(queue, group string, n int, status string) (settled int, err error) {
	pop := fmt.Sprintf("/api/v1/pop/queue/%s?leases=64&batch=1&wait=true&consumerGroup=%s&subscriptionMode=all", queue, group)
	for settled < n {
		var got struct {
			Messages []struct{ TransactionID, PartitionID, LeaseID string }
		}
		if err := t.call("GET", pop, "", &got); err != nil {
			return 0, err
		}
		if len(got.Messages) == 0 {
			return 0, fmt.Errorf("%s is empty after %d of %d messages", queue, settled, n)
		}
		acks := make([]string, len(got.Messages))
		for i, m := range got.Messages {
			acks[i] = fmt.Sprintf(`{"transactionId":%q,"partitionId":%q,"leaseId":%q,"status":%q}`,
				m.TransactionID, m.PartitionID, m.LeaseID, status)
		}
		var results []struct{ Success bool }
		body := fmt.Sprintf(`{"consumerGroup":%q,"acknowledgments":[%s]}`, group, strings.Join(acks, ","))
		if err := t.call("POST", "/api/v1/ack/batch", body, &results); err != nil {
			return 0, err
		}
		for _, r := range results {
			if !r.Success {
				return 0, fmt.Errorf("an ack of %s failed", queue)
			}
		}
		settled += len(results)
	}
	return settled, nil
}

// settledCPU returns the CPU time of settleSingly for each message.
func (w *world) settledCPU(queue string, n int, status string) (time.Duration, error) {
	settled := 0
	total, err := w.serverCPU(1, func() (err error) {
		settled, err = w.gateway.settleSingly(queue, "workers", n, status)
		return err
	})
	return total / time.Duration(max(settled, 1)), err
}

// wholePushes rounds pathJobs up to whole pushes.
func wholePushes(perPush int) int { return (pathJobs + perPush - 1) / perPush * perPush }

func (w *world) pushCost(perPush int) (time.Duration, error) {
	jobs := wholePushes(perPush)
	return w.serverCPU(jobs, func() error { return w.gateway.pushOrders(fresh("push"), "Default", jobs, largeJobBytes, perPush) })
}

func (w *world) settleCost(size int, status string) func(int) (time.Duration, error) {
	return func(perPush int) (time.Duration, error) {
		jobs := wholePushes(perPush)
		queue, err := w.gateway.newJobQueue(jobs, size, perPush)
		if err != nil {
			return 0, err
		}
		return w.settledCPU(queue, jobs, status)
	}
}

func (w *world) pageCost(perPush int) (time.Duration, error) {
	queue, err := w.gateway.newJobQueue(max(perPush, 100), largeJobBytes, perPush)
	if err != nil {
		return 0, err
	}
	return w.serverCPUPerStep(func() error { return w.gateway.call("GET", "/api/v1/messages?limit=25&queue="+queue, "", nil) })
}

func (w *world) partitionBacklog(ctx context.Context, partitions int) (pathCosts, error) {
	const perPartition = 100
	return againstPushesOf(10, "message", func(perPush int) (time.Duration, error) {
		queue := fresh("backlog")
		for p := range partitions {
			if err := w.gateway.pushOrders(queue, fmt.Sprint("p", p), perPartition, largeJobBytes, perPush); err != nil {
				return 0, err
			}
		}
		return w.settledCPU(queue, pathJobs, "completed")
	})(ctx, perPartition)
}

func (w *world) fetchPastReplays(ctx context.Context, replays int) (pathCosts, error) {
	const records = 50_000
	topic, err := w.topicWithReplays(ctx, records, replays)
	if err != nil {
		return pathCosts{}, err
	}
	c, err := kafkaServer{w: w, process: w.up}.client(kgo.FetchMaxPartitionBytes(kafkaBatch*payloadBytes),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(0)}}))
	if err != nil {
		return pathCosts{}, err
	}
	fetchCtx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	measured, err := w.serverCPU(records, func() error {
		for read := 0; read < records; {
			fetches := c.PollFetches(fetchCtx)
			if err := fetches.Err(); err != nil {
				return err
			}
			read += fetches.NumRecords()
		}
		return nil
	})
	c.Close()
	if err != nil {
		return pathCosts{}, err
	}
	plain, err := w.gateway.drain(fresh("plain"), drainage{consumers: 1, query: "batch=100", lanes: 1, messages: records})(ctx, patience)
	return cpuCosts(measured, plain.ours+plain.postgres, "message"), err
}

// topicWithReplays returns a queue of so many records, with at least so many replays for one group in their middle.
func (w *world) topicWithReplays(ctx context.Context, records, replays int) (string, error) {
	topic, err := w.gateway.newJobQueue(records/2, payloadBytes, kafkaBatch)
	if err != nil {
		return "", err
	}
	if _, err := w.gateway.settleSingly(topic, "failing", replays, "dlq"); err != nil {
		return "", err
	}
	var redrive struct{ ID, State string }
	err = w.gateway.call("POST", "/api/v1/dlq/redrive", fmt.Sprintf(`{"queue":%q}`, topic), &redrive)
	for err == nil && redrive.State == "running" {
		time.Sleep(100 * time.Millisecond)
		err = errors.Join(ctx.Err(), w.gateway.call("GET", "/api/v1/dlq/redrive/"+redrive.ID, "", &redrive))
	}
	if err != nil {
		return "", err
	}
	if redrive.State != "done" {
		return "", fmt.Errorf("the redrive is %s", redrive.State)
	}
	return topic, w.gateway.pushOrders(topic, "Default", records/2, payloadBytes, kafkaBatch)
}
