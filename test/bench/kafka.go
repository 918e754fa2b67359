package main

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/queengate/queengate/internal/testkit/launch"
)

const (
	kafkaBatch     = 100
	kafkaProducers = 16
	// kafkaRecordBytes is the stored size of a record of the loads, by which a fetch is limited.
	kafkaRecordBytes = payloadBytes + len(`,"kafka":{"timestamp":1700000000000}`)
)

// kafka compares franz-go with the bench's own HTTP client, both through the gateway without TLS or compression, and with
// franz-go on Apache Kafka.
func (w *world) kafka() group {
	ours, apache := kafkaServer{w: w, process: w.up}, &apacheKafka{w: w}
	drain := onFresh("drain", func(q string) func(context.Context, time.Duration) (sample, error) {
		return w.gateway.drain(q, drainage{consumers: consumers, query: "batch=100", lanes: consumers, messages: drainMessages})
	})
	return group{
		name: "kafka", finish: apache.stop,
		cases: []kase{
			{"http-produce", "16 producers, batches of 100, a partition each", freshPush(w.gateway, production{producers: kafkaProducers, batch: kafkaBatch})},
			{"kafka-produce", "the same with idempotent franz-go producers", ours.produce},
			{"apache-produce-fsync", "the same on Apache Kafka, with an fsync per batch", apache.run(kafkaServer.produce, true)},
			{"apache-produce", "the same on Apache Kafka, without fsync", apache.run(kafkaServer.produce, false)},
			{"http-consume", "16 consumers on 16 partitions, pop of 100 and ack", drain},
			{"kafka-consume", "the same with franz-go: fetch of 100 and commit", ours.consume},
			{"apache-consume", "the same on Apache Kafka, without fsync", apache.run(kafkaServer.consume, false)},
		},
		ratios: []ratio{
			{"produce, Kafka / HTTP", "kafka-produce", "http-produce", 0.7, 0.7},
			{"consume, Kafka / HTTP", "kafka-consume", "http-consume", 0.7, 0.7},
			{"produce / Apache Kafka with fsync", "kafka-produce", "apache-produce-fsync", 0, 1.5},
			{"produce / Apache Kafka without fsync", "kafka-produce", "apache-produce", 0, 0},
			{"consume / Apache Kafka", "kafka-consume", "apache-consume", 0, 0},
		},
	}
}

// kafkaServer is Queengate's Kafka listener, or Apache Kafka.
type kafkaServer struct {
	w       *world
	process *launch.Process
	configs []kmsg.CreateTopicsRequestTopicConfig // of its topics
}

func (k kafkaServer) client(opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(opts, kgo.SeedBrokers(k.process.Credentials.KafkaAddr), kgo.SASL(plain.Auth{User: "any", Pass: k.process.Credentials.APIKey}.AsMechanism()))...)
}

func (k kafkaServer) createTopic(ctx context.Context, topic string, partitions int) error {
	c, err := k.client()
	if err != nil {
		return err
	}
	defer c.Close()
	create := kmsg.CreateTopicsRequest{TimeoutMillis: 60_000, Topics: []kmsg.CreateTopicsRequestTopic{
		{Topic: topic, NumPartitions: int32(partitions), ReplicationFactor: 1, Configs: k.configs},
	}}
	created, err := create.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(created.Topics[0].ErrorCode)
}

// load creates a topic and returns a producer for each partition, which has sent one batch.
func (k kafkaServer) load(ctx context.Context, topic string, partitions int) (send func(partition int) error, closeAll func(), err error) {
	var clients []*kgo.Client
	closeAll = func() {
		for _, c := range clients {
			c.Close()
		}
	}
	for range partitions {
		c, err := k.client(kgo.ManualFlushing(), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()),
			kgo.UnknownTopicRetries(-1)) // Apache Kafka lists a topic some time after it has created it
		if err != nil {
			return nil, closeAll, err
		}
		clients = append(clients, c)
	}
	if err := k.createTopic(ctx, topic, partitions); err != nil {
		return nil, closeAll, err
	}
	send = func(partition int) error {
		c, records := clients[partition], make([]kgo.Record, kafkaBatch)
		first := kgo.AbortingFirstErrPromise(c)
		for i := range records {
			records[i].Topic, records[i].Partition, records[i].Value = topic, int32(partition), nextPayload()
			c.Produce(ctx, &records[i], first.Promise())
		}
		return errors.Join(c.Flush(ctx), first.Err())
	}
	return send, closeAll, workers(partitions, send)
}

func (k kafkaServer) produce(ctx context.Context, d time.Duration) (sample, error) {
	send, closeAll, err := k.load(ctx, fresh("kafka"), kafkaProducers)
	defer closeAll()
	if err != nil {
		return sample{}, err
	}
	latencies, at := make([][]time.Duration, kafkaProducers), k.w.open()
	err = workers(kafkaProducers, func(i int) error {
		for began := time.Now(); began.Sub(at.began) < d; began = time.Now() {
			if err := send(i); err != nil {
				return err
			}
			latencies[i] = append(latencies[i], time.Since(began))
		}
		return nil
	})
	all := slices.Concat(latencies...)
	s := at.close(int64(len(all) * kafkaBatch))
	s.p50, s.p99 = percentiles(all)
	return s, err
}

// consume measures consumers with a backlog. Each has its partition from the start, so that no rebalance is measured.
func (k kafkaServer) consume(ctx context.Context, d time.Duration) (sample, error) {
	const each = drainMessages / consumers
	topic := fresh("kafka")
	send, closeAll, err := k.load(ctx, topic, consumers)
	defer closeAll()
	for sent := kafkaBatch; sent < each && err == nil; sent += kafkaBatch {
		err = workers(consumers, send)
	}
	if err != nil {
		return sample{}, err
	}
	var done atomic.Int64
	at := k.w.open()
	err = workers(consumers, func(i int) error {
		c, err := k.client(kgo.FetchMaxPartitionBytes(int32(kafkaBatch*kafkaRecordBytes)),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {int32(i): kgo.NewOffset().At(0)}}))
		if err != nil {
			return err
		}
		defer c.Close()
		for read := 0; read < each && time.Since(at.began) < d; {
			fetches := c.PollFetches(ctx)
			read += fetches.NumRecords()
			commit := kmsg.OffsetCommitRequest{Group: "bench", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
				{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: int32(i), Offset: int64(read)}}},
			}}
			resp, err := commit.RequestWith(ctx, c)
			if err == nil {
				err = errors.Join(fetches.Err(), kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode))
			}
			if err != nil {
				return err
			}
			done.Add(int64(fetches.NumRecords()))
		}
		return nil
	})
	return at.close(done.Load()), err
}
