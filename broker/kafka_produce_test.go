package broker

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

// The gateway waits for the end of an outage only if the whole request is refused. An error in a batch's result uses up one of
// the client's retries.
func TestAKafkaProduceThatAnOutageStopsIsRefusedWhole(t *testing.T) {
	t.Parallel()
	m, tenant := newMint(t), uuid.New()
	pool, cable := plug(t)
	w := serve(t, pool, m.tenancy)
	batch := kafkawire.Batch{Topic: "t", ProducerID: -1}
	body := kbin.AppendBytes(batch.AppendHeader(nil, 1), kafkawire.AppendContent(nil, &kmsg.Record{Value: []byte("1")}, 0))
	produce := func() answer {
		return w.do("POST", "/kafka/v1/produce", string(body), m.headers(tenant, wire.AccessReadWrite)...)
	}
	w.push(`{"items":[{"queue":"t","payload":1}]}`, m.headers(tenant, wire.AccessReadWrite)...)
	for range 2 { // from then on, the topic is cached and only the write needs the database
		produce().want(t, 200)
	}

	cable.pull()
	defer cable.plugIn()
	var a answer
	testkit.Eventually(t, testkit.Patience, "an attempt with a known outcome", func() bool {
		a = produce()
		return !strings.Contains(a.body, `"code":7,`) && !strings.Contains(a.body, `"outcome":"unknown"`) // 7 is REQUEST_TIMED_OUT
	})
	if a.status != 503 || !strings.Contains(a.body, `"code":"database_unavailable"`) {
		t.Errorf("%d %s", a.status, a.body)
	}
}

// kafkaProducer sends the batches of an idempotent producer to the encrypted topic t, as a gateway would.
type kafkaProducer struct {
	*world
	mint   *mint
	tenant uuid.UUID
	id     int64
	epoch  int16
}

func newKafkaProducer(t *testing.T) kafkaProducer {
	p := kafkaProducer{world: &world{t: t, pool: pgtest.Reused(t)}, mint: newMint(t), tenant: uuid.New(), id: 1<<62 + 1}.onNewBroker(testKey(t, 1))
	p.post("/api/v1/configure", `{"queue":"t","options":{"encryptionEnabled":true}}`, new(any))
	return p
}

func (p kafkaProducer) onNewBroker(key *seal.Key) kafkaProducer {
	p.world = serve(p.t, p.pool, func(c *Config) {
		p.mint.tenancy(c)
		with(key)(c)
	})
	return p
}

func (p kafkaProducer) post(path, body string, result any) answer {
	p.t.Helper()
	a := p.do("POST", path, body, p.mint.headers(p.tenant, wire.AccessReadWrite)...)
	if err := json.Unmarshal([]byte(a.body), result); err != nil || a.status != 200 {
		p.t.Errorf("%s: %d %s", path, a.status, a.body)
	}
	return a
}

// send sends a record for each word, with a new timestamp. It returns how many the gateway would bill.
func (p kafkaProducer) send(sequence int32, words string) (billed int, _ error) {
	p.t.Helper()
	batch, values := kafkawire.Batch{Topic: "t", ProducerID: p.id, Epoch: p.epoch, Sequence: sequence}, strings.Fields(words)
	body := batch.AppendHeader(nil, int32(len(values)))
	for _, v := range values {
		body = kbin.AppendBytes(body, kafkawire.AppendContent(nil, &kmsg.Record{Value: []byte(v)}, time.Now().UnixMicro()))
	}
	var results [1]kafkawire.Produced
	header := p.post(kafkawire.Produce.Pattern, string(body), &results).header
	billed, err := strconv.Atoi(header.Get(wire.HeaderStored))
	if err != nil || header.Get(wire.HeaderDelivered) != "" {
		p.t.Errorf("the response has the headers %v", header)
	}
	return billed, kerr.ErrorForCode(results[0].Code)
}

func (p kafkaProducer) want(what string, sequence int32, words string, wantBilled int, want error) {
	p.t.Helper()
	if billed, err := p.send(sequence, words); billed != wantBilled || err != want {
		p.t.Errorf("%s: %v with %d records billed, want %v with %d", what, err, billed, want, wantBilled)
	}
}

func (p kafkaProducer) wantStored(want string) {
	p.t.Helper()
	var fetched struct {
		Entries [1]struct{ Records []struct{ Payload string } }
	}
	p.post("/api/v1/fetch", `{"entries":[{"queue":"t","offset":0}]}`, &fetched)
	var got []string
	for _, r := range fetched.Entries[0].Records {
		got = append(got, r.Payload)
	}
	if !slices.Equal(got, strings.Fields(want)) {
		p.t.Errorf("the topic has %v, want %s", got, want)
	}
}

func TestKafkaDuplicatesAreVerified(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	p := newKafkaProducer(t)
	other := p
	other.id++
	p.want("the first batch", 0, "a b c", 3, nil)
	p.want("its retry", 0, "a b c", 0, nil)
	p.want("a retry of its end", 1, "b c", 0, nil)
	p.want("a reused number", 0, "x", 0, kerr.OutOfOrderSequenceNumber)
	p.want("a reused number among new ones", 1, "b x y z", 0, kerr.OutOfOrderSequenceNumber)
	p.want("a retry with a further record", 2, "c d", 1, nil)
	other.want("another producer", 0, "o", 1, nil)
	p.want("a retry around that", 3, "d e", 1, kerr.DuplicateSequenceNumber)
	p.want("a reused number after that", 3, "d x y", 0, kerr.OutOfOrderSequenceNumber)
	p.onNewBroker(testKey(t, 2)).want("a retry that cannot be decrypted", 4, "e f", 0, kerr.RequestTimedOut)
	p.wantStored("a b c d o e")

	p.alter("UPDATE queen.log_partitions SET log_start = 3; DELETE FROM queen.log_segments WHERE base_offset = 0")
	p.want("a retry after retention", 0, "a b c d", 0, nil)
	p.want("a reused number that retention has left", 0, "a b c x", 0, kerr.OutOfOrderSequenceNumber)

	many := strings.Repeat("m ", maxFetchRecords+1)
	p.want("more than one fetch returns", 5, many+"n", maxFetchRecords+2, nil)
	p.want("its retry", 5, many+"n", 0, nil)
	p.want("another last record", 5, many+"x", 0, kerr.OutOfOrderSequenceNumber)
}

// Batches of different lengths race for the same sequence numbers on two brokers.
func TestOnlyOneOfRacingKafkaBatchesIsStored(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	p := newKafkaProducer(t)
	brokers, stored := []kafkaProducer{p, p.onNewBroker(testKey(t, 1))}, ""
	for round := range int32(10) {
		var sending sync.WaitGroup
		confirmed := make(chan string, 6)
		for i := range cap(confirmed) {
			sending.Go(func() {
				words := strings.Repeat(fmt.Sprintf("r%d-%d ", round, i), i+1)
				if _, err := brokers[i%2].send(10*round, words); err == nil {
					confirmed <- words
				}
			})
		}
		if sending.Wait(); len(confirmed) != 1 {
			t.Fatalf("%d batches were confirmed", len(confirmed))
		}
		stored += <-confirmed
	}
	p.wantStored(stored)
}

func (p kafkaProducer) wantInOrder(what string, sequences []int32, want ...bool) {
	p.t.Helper()
	var starts []kafkawire.BatchStart
	for _, n := range sequences {
		starts = append(starts, kafkawire.BatchStart{Queue: "t", Partition: wire.DefaultPartition, Producer: p.id, Epoch: p.epoch, Sequence: n})
	}
	body, _ := json.Marshal(starts)
	var got []bool
	if p.post(kafkawire.CheckSequences.Pattern, string(body), &got); !slices.Equal(got, want) {
		p.t.Errorf("%s: %v are in order: %v, want %v", what, sequences, got, want)
	}
}

func TestKafkaProducersHaveAPosition(t *testing.T) {
	t.Parallel()
	p := newKafkaProducer(t)
	bumped, neighbour := p, p
	bumped.epoch, neighbour.tenant = 1, uuid.New()
	const last = 1<<31 - 1
	p.wantInOrder("without a row", []int32{1}, false)
	p.want("a first batch", last-1, "a", 1, nil)
	p.want("a batch that wraps around", last, "b c", 2, nil)
	p.wantInOrder("after it", []int32{last, 1, 2}, true, true, false)
	neighbour.wantInOrder("for another tenant", []int32{1}, false)
	p.want("a gap", 5, "d", 1, nil)
	p.want("a batch in the gap", 1, "e", 1, nil)
	p.wantInOrder("after the gap", []int32{6, 7}, true, false)

	bumped.wantInOrder("before the epoch's first batch", []int32{1}, false)
	bumped.want("a higher epoch", 0, "f", 1, nil)
	bumped.wantInOrder("after it", []int32{1, 2}, true, false)
	p.wantInOrder("a late request", []int32{6}, true)
	p.want("a late request", 6, "f", 0, kerr.InvalidProducerEpoch)

	p.alter("DELETE FROM queen.kafka_producers")
	bumped.want("a retry after a move or an expiry", 0, "f", 0, nil)
	bumped.want("the next batch", 1, "g", 1, nil)
	p.want("a late request after that", 6, "f", 0, kerr.InvalidProducerEpoch)
	p.wantStored("a b c d e f g")
}
