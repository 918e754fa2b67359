package main

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

type kafka struct {
	*app
	producer *kgo.Client
}

func openKafka(a *app) system {
	k := kafka{app: a}
	var err error
	k.producer, err = kgo.NewClient(k.options()...)
	check(err)
	return k
}

func (k kafka) options(more ...kgo.Opt) []kgo.Opt {
	return append(more,
		kgo.SeedBrokers(k.Address),
		kgo.SASL(plain.Auth{User: "any", Pass: k.Key}.AsMechanism()),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.UnknownTopicRetries(-1)) // Apache Kafka lists a topic some time after it has created it
}

// records hands events to a stage.
func (k kafka) records(stage int, events []event) []*kgo.Record {
	topic := k.queue(stage)
	records := make([]*kgo.Record, len(events))
	for i := range events {
		e := &events[i]
		e.Stage = stage
		value, err := json.Marshal(e)
		check(err)
		records[i] = &kgo.Record{Topic: topic, Partition: int32(e.Partition), Key: []byte(e.id()), Value: value}
	}
	return records
}

func (k kafka) push(ctx context.Context, events []event) error {
	return k.producer.ProduceSync(ctx, k.records(0, events)...).FirstErr()
}

// runStage has one worker, which commits all that a poll returns at once. That is Kafka's cheapest way.
func (k kafka) runStage(ctx context.Context, stage int) {
	topic := k.queue(stage)
	options := k.options(kgo.ConsumeTopics(topic), kgo.ConsumerGroup(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if stage == stages-1 {
		k.runLastStage(ctx, options)
		return
	}
	session, err := kgo.NewGroupTransactSession(append(options, kgo.TransactionalID(topic))...)
	check(err)
	for {
		batches := k.receive(stage, session.PollFetches(ctx))
		check(session.Begin())
		records := k.records(stage+1, slices.Concat(batches...))
		check(session.ProduceSync(ctx, records...).FirstErr())
		committed, err := session.End(ctx, kgo.TryCommit)
		check(err)
		if committed {
			k.commit(stage, batches)
		}
	}
}

func (k kafka) runLastStage(ctx context.Context, options []kgo.Opt) {
	consumer, err := kgo.NewClient(append(options, kgo.DisableAutoCommit())...)
	check(err)
	for {
		batches := k.receive(stages-1, consumer.PollFetches(ctx))
		check(consumer.CommitUncommittedOffsets(ctx))
		k.commit(stages-1, batches)
		for _, events := range batches {
			k.finished.Add(int64(len(events)))
		}
	}
}

// receive decodes and checks a poll's events, by partition.
func (k kafka) receive(stage int, fetches kgo.Fetches) (batches [][]event) {
	check(fetches.Err())
	fetches.EachPartition(func(p kgo.FetchTopicPartition) {
		if len(p.Records) == 0 {
			return
		}
		events := make([]event, len(p.Records))
		for i, r := range p.Records {
			check(json.Unmarshal(r.Value, &events[i]))
		}
		check(k.ledgers[stage].receive(stage, events))
		batches = append(batches, events)
	})
	return batches
}

func (k kafka) commit(stage int, batches [][]event) {
	for _, events := range batches {
		k.ledgers[stage].commit(&events[len(events)-1])
	}
}
