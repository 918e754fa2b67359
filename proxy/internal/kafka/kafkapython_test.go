package kafka

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	_ "github.com/queengate/queengate/internal/testkit/seeded"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func TestRatesNeverReorderKafkaPython(t *testing.T) {
	t.Parallel()
	millis := func(t *rapid.T, name string, choices ...int) time.Duration {
		return time.Duration(rapid.SampledFrom(choices).Draw(t, name)) * time.Millisecond
	}
	rapid.Check(t, func(rt *rapid.T) {
		s := scenario{
			ClientID:    rapid.SampledFrom([]string{"billing", "kafka-python-producer-1", "rdkafka", ""}).Draw(rt, "client id"),
			Timeout:     millis(rt, "timeout", 30_000, 200, 1000, 2500, 5000, 120_000),
			MaxInFlight: rapid.SampledFrom([]int{5, 1, 2, 10}).Draw(rt, "in flight"),
			Batches:     rapid.SliceOfN(rapid.SampledFrom([]int{1, 30, 150, 600}), 6, 16).Draw(rt, "batches"),
			RecordBytes: rapid.SampledFrom([]int{5, 100}).Draw(rt, "record bytes"),
			Gap:         millis(rt, "gap", 0, 3, 15, 150, 4000),
			Latency:     millis(rt, "latency", 0, 1, 20),
			Window:      rapid.SampledFrom([]int{100, 4 << 10, 64 << 10}).Draw(rt, "window"),
			Debt:        rapid.SampledFrom([]int{0, 1000, 11_000, 16_000}).Draw(rt, "debt"),
			RaiseAfter:  millis(rt, "raise", 50, 1000, 6000, 40_000),
			Flooded:     rapid.Bool().Draw(rt, "flooded"),
			ByteRate:    rapid.SampledFrom([]float64{0, 2000}).Draw(rt, "byte rate"),
		}
		if s.Timeout < 5*time.Second {
			s.RaiseAfter = min(s.RaiseAfter, 3*time.Second) // ten retries a second are costly to simulate
		}
		m := s.run(t)
		if !slices.IsSorted(m.stored) || !slices.Equal(m.stored, m.confirmed) || m.timeouts > 0 {
			rt.Fatalf("stored %v, confirmed %v, %d timeouts", m.stored, m.confirmed, m.timeouts)
		}
		withinOverdraft := s.Debt <= 1000
		if s.ByteRate > 0 {
			storedBytes := 100 * s.Debt
			for _, records := range s.Batches {
				storedBytes += records * (s.RecordBytes + 60) // the stored form of a record adds less than 60 bytes
			}
			withinOverdraft = storedBytes <= 1<<20+60*int(s.ByteRate)
		}
		if len(m.failed) > 0 && (withinOverdraft || s.MaxInFlight == 1) {
			rt.Fatalf("the batches %v have failed", m.failed)
		}
	})
}

// Without waits, these producers would use up the overdraft of records, of bytes or of 3,600 requests.
func TestKafkaPythonIsSlowedToThePlan(t *testing.T) {
	t.Parallel()
	for name, s := range map[string]scenario{
		"full batches":   {Batches: slices.Repeat([]int{200}, 100), MessageRate: 100},
		"slow batches":   {Batches: slices.Repeat([]int{90}, 500)}, // five of them take 22 of its 30 seconds
		"the byte rate":  {Batches: slices.Repeat([]int{500}, 200), ByteRate: 10_000},
		"single records": {Batches: slices.Repeat([]int{1}, 4000), MessageRate: 1000},
	} {
		s.Timeout, s.MaxInFlight, s.RecordBytes, s.Window = 30*time.Second, 5, 5, 64<<10
		if m := s.run(t); len(m.failed) > 0 || !slices.IsSorted(m.stored) {
			t.Errorf("%s: %d batches have failed; in order: %t", name, len(m.failed), slices.IsSorted(m.stored))
		}
	}
}

// Nine batches of a megabyte are more than the connection reads ahead.
func TestKafkaPythonDoesNotWaitBeyondTheReadAhead(t *testing.T) {
	t.Parallel()
	s := scenario{
		Timeout: 30 * time.Second, MaxInFlight: 16, Batches: slices.Repeat([]int{10}, 12), RecordBytes: 100_000, Window: 64 << 10, Debt: 5000,
	}
	if m := s.run(t); m.timeouts > 0 || len(m.failed) > 0 || !slices.IsSorted(m.stored) {
		t.Errorf("stored %v, failed %v, %d timeouts", m.stored, m.failed, m.timeouts)
	}
}

// Each batch is sent while the refusal of the one before it is on its way.
func TestRefusalsThatCrossNewerBatchesKeepKafkaPythonInOrder(t *testing.T) {
	t.Parallel()
	s := scenario{
		Timeout: time.Second, MaxInFlight: 5, Batches: slices.Repeat([]int{1}, 8), RecordBytes: 5, Window: 64 << 10,
		Gap: 15 * time.Millisecond, Latency: 20 * time.Millisecond, Debt: 16_000, RaiseAfter: 100 * time.Millisecond,
	}
	if m := s.run(t); len(m.stored) == 0 || !slices.IsSorted(m.stored) {
		t.Errorf("stored %v, failed %v", m.stored, m.failed)
	}
}

// The logins are those of the tested libraries.
func TestKafkaPythonIsRecognizedWithAnyClientID(t *testing.T) {
	t.Parallel()
	versions := func(name string) kmsg.Request { return &kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: name} }
	handshake := &kmsg.SASLHandshakeRequest{Version: 1}
	authenticate := func(version int16) kmsg.Request { return &kmsg.SASLAuthenticateRequest{Version: version} }
	for name, tc := range map[string]struct {
		firstID  int32
		requests []kmsg.Request
		want     bool
	}{
		"kafka-python 2":     {1, []kmsg.Request{handshake, authenticate(0)}, true},
		"kafka-python 3":     {1, []kmsg.Request{versions("kafka-python"), handshake, authenticate(2)}, true},
		"librdkafka":         {1, []kmsg.Request{versions("librdkafka"), handshake, authenticate(1)}, false},
		"kafka-go":           {1, []kmsg.Request{&kmsg.ApiVersionsRequest{}, handshake, authenticate(0)}, false},
		"sarama":             {0, []kmsg.Request{versions("sarama"), handshake, authenticate(0)}, false},
		"kafkajs, reconnect": {1, []kmsg.Request{handshake, authenticate(1)}, false},
		"platformatic":       {1, []kmsg.Request{handshake, authenticate(2)}, false},
	} {
		c := new(conn)
		c.from.ID = "billing"
		for i, request := range tc.requests {
			c.software.observe(request, tc.firstID+int32(i), i == 0)
		}
		if got := c.isKafkaPython(); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}

// The session shows no unread bytes, as when the next request is still on its way.
func TestAnOvertakenRetryOfKafkaPythonFailsForGood(t *testing.T) {
	t.Parallel()
	older, newer := produceFrame(batchOf(-1, 0, 1, records("1"))), produceFrame(batchOf(-1, 0, 1, records("2")))
	for _, rate := range []string{plans.LimitMessages, plans.LimitKeyMessages, plans.LimitBytes, plans.LimitKeyBytes, plans.LimitRequests} {
		s := newScripted(&wire.Error{Code: wire.RateLimited, Limit: &wire.Limit{Name: rate}})
		var got []error
		for _, response := range s.serve(t, pythonLogin("billing"), older, older, newer, newer, older)[2:] {
			got = append(got, produceErrors(t, response)[0])
		}
		if want := append(slices.Repeat([]error{kerr.NotEnoughReplicas}, 4), kerr.PolicyViolation); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", rate, got, want)
		}
	}
}

func TestRememberedRetriesAreBounded(t *testing.T) {
	t.Parallel()
	var r retries
	for i := range int32(maxPartitions + 1) { // a producer with retries=0 never sends a batch again
		batches := []*batch{{RecordBatch: kmsg.RecordBatch{CRC: i}, out: new(kmsg.ProduceResponseTopicPartition)}}
		r.failOvertaken(batches)
		if got, want := r.await(batches), i < maxPartitions; got != want {
			t.Fatalf("batch %d may be retried: %t, want %t", i, got, want)
		}
	}
}

func TestTheBudgetOfRefusalsStillSlowsKafkaPython(t *testing.T) {
	t.Parallel()
	pauses := map[time.Duration]time.Duration{-1: minFloodPause, time.Second: 50 * time.Millisecond, time.Hour: maxFloodPause}
	for timeout, want := range pauses {
		if got := (&conn{timeout: timeout}).floodPause(); got != want {
			t.Errorf("with a timeout of %v, the pause is %v, want %v", timeout, got, want)
		}
	}
}
