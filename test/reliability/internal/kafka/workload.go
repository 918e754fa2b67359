package kafka

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

const (
	topic, group        = "events", "readers"
	partitions, members = 6, 4
)

// Result is the outcome of a run.
type Result struct {
	Acknowledged, Commits, Rebalances int
	Violations                        []string
}

type workload struct {
	*ledger
	addr, key string
}

// Run produces and consumes through addr while faults runs. It then lets the group finish, reads the topic and checks
// everything. An error means that the run could not be completed.
func Run(ctx context.Context, addr, key string, faults func() error) (Result, error) {
	w := &workload{newLedger(), addr, key}
	admin := w.client()
	defer admin.Close()
	if err := create(ctx, admin); err != nil {
		return Result{}, err
	}
	producing, stopProducers := context.WithCancel(ctx)
	consuming, stopConsumers := context.WithCancel(ctx)
	var producers, consumers sync.WaitGroup
	for i, codec := range []kgo.CompressionCodec{kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
		producers.Go(func() { w.produce(ctx, producing, i+1, codec) })
	}
	for i := range members {
		consumers.Go(func() {
			for consuming.Err() == nil {
				w.member(consuming, i)
			}
		})
	}
	consumers.Go(func() { w.watchCommits(consuming, admin) })
	err := faults()
	stopProducers()
	producers.Wait()
	var logs [][]id
	if err == nil {
		logs, err = w.finish(ctx, admin)
	}
	stopConsumers()
	if consumers.Wait(); err == nil {
		w.check(logs)
	}
	return Result{len(w.acked), w.commits, w.rebalances, w.violations}, err
}

func (w *workload) client(opts ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(w.addr), kgo.SASL(plain.Auth{User: "rel", Pass: w.key}.AsMechanism()),
		kgo.MetadataMinAge(250*time.Millisecond), kgo.FetchMaxWait(500*time.Millisecond))...)
	if err != nil {
		panic(err) // the options are valid constants
	}
	return c
}

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// create retries, because gateways learn of the new tenant a moment later.
func create(ctx context.Context, admin *kgo.Client) (err error) {
	req := kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: partitions}}}
	for try := 0; try < 20 && sleep(ctx, 250*time.Millisecond); try++ {
		var resp *kmsg.CreateTopicsResponse
		if resp, err = req.RequestWith(ctx, admin); err == nil {
			if err = kerr.ErrorForCode(resp.Topics[0].ErrorCode); err == nil {
				return nil
			}
		}
	}
	return fmt.Errorf("create the topic: %w", errors.Join(err, ctx.Err()))
}

// produce keeps several batches in flight until producing ends, and then waits for them.
func (w *workload) produce(ctx, producing context.Context, producer int, codec kgo.CompressionCodec) {
	c := w.client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(codec), kgo.ProducerLinger(0))
	defer c.Close()
	for seq := 1; seq%10 != 0 || sleep(producing, 20*time.Millisecond); seq++ {
		r := &kgo.Record{Topic: topic, Partition: rand.Int32N(partitions), Value: fmt.Appendf(nil, "[%d,%d]", producer, seq)}
		c.Produce(ctx, r, func(r *kgo.Record, err error) {
			w.with(func() {
				if err == nil {
					w.acked[id{producer, seq}] = place{r.Partition, r.Offset}
				} else if ctx.Err() == nil {
					w.violate("producer %d gave up record %d: %v", producer, seq, err)
				}
			})
		})
	}
	_ = c.Flush(ctx) // it fails only with ctx, which fails the run
}

// idOf returns the zero id, which no record has, for a damaged value.
func idOf(r *kgo.Record) (record id) {
	if _, err := fmt.Sscanf(string(r.Value), "[%d,%d]", &record.producer, &record.seq); err != nil {
		return id{}
	}
	return record
}

// member is one life of a group member, of some seconds. Member 0 is static.
func (w *workload) member(ctx context.Context, n int) {
	opts := []kgo.Opt{
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.SessionTimeout(6 * time.Second), kgo.RebalanceTimeout(10 * time.Second), kgo.HeartbeatInterval(300 * time.Millisecond),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { w.with(func() { w.rebalances++ }) }),
	}
	if n == 0 {
		opts = append(opts, kgo.InstanceID("static"))
	}
	c := w.client(opts...)
	defer c.CloseAllowingRebalance()
	life, end := context.WithTimeout(ctx, 5*time.Second+rand.N(15*time.Second))
	defer end()
	for ; life.Err() == nil; c.AllowRebalance() {
		records := c.PollFetches(life).Records()
		if len(records) == 0 {
			continue
		}
		err := c.CommitRecords(ctx, records...)
		w.with(func() {
			for _, r := range records {
				if w.consume(place{r.Partition, r.Offset}, idOf(r)); err == nil {
					w.committed[r.Partition] = max(w.committed[r.Partition], r.Offset+1)
				}
			}
			if err == nil {
				w.commits++
			}
		})
	}
}

// watchCommits reads the committed offsets back, again and again.
func (w *workload) watchCommits(ctx context.Context, admin *kgo.Client) {
	for sleep(ctx, 50*time.Millisecond) {
		var floor map[int32]int64
		w.with(func() { floor = maps.Clone(w.committed) })
		resp, err := (&kmsg.OffsetFetchRequest{Group: group}).RequestWith(ctx, admin)
		if err != nil || resp.ErrorCode != 0 {
			continue
		}
		read := map[int32]int64{}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				read[p.Partition] = p.Offset
			}
		}
		w.with(func() { w.observe(floor, read) })
	}
}

// finish reads the whole topic, and waits until the group has committed its end.
func (w *workload) finish(ctx context.Context, admin *kgo.Client) ([][]id, error) {
	req := kmsg.ListOffsetsRequest{Topics: []kmsg.ListOffsetsRequestTopic{{Topic: topic}}}
	for p := range int32(partitions) {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.ListOffsetsRequestTopicPartition{Partition: p, Timestamp: -1})
	}
	resp, err := req.RequestWith(ctx, admin)
	if err != nil {
		return nil, fmt.Errorf("list the end offsets: %w", err)
	}
	logs, reader := make([][]id, partitions), w.client(kgo.ConsumeTopics(topic))
	defer reader.Close()
	for _, end := range resp.Topics[0].Partitions {
		if err := kerr.ErrorForCode(end.ErrorCode); err != nil {
			return nil, fmt.Errorf("list the end offsets: %w", err)
		}
		for int64(len(logs[end.Partition])) < end.Offset && ctx.Err() == nil {
			reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) { logs[r.Partition] = append(logs[r.Partition], idOf(r)) })
		}
		for committed := int64(0); committed < end.Offset && sleep(ctx, 50*time.Millisecond); {
			w.with(func() { committed = w.committed[end.Partition] })
		}
	}
	if ctx.Err() != nil {
		return nil, fmt.Errorf("the group did not reach the end of the topic: %w", context.Cause(ctx))
	}
	return logs, nil
}
