package recovery

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// This file recognizes two effects of librdkafka's timeouts that Apache Kafka has too.

const (
	kafkaSession = 45 * time.Second
	// heartbeatWait is how long a gateway holds a heartbeat during an outage.
	heartbeatWait = 5 * time.Second
)

// allowAbandonedSession takes one session off the consumer's delay if it gave up its session after a heartbeat that reached the
// recovered database. The group must then wait for the old member.
func (r *run) allowAbandonedSession(faultEnded time.Time) {
	if !r.fault.kafkaTimesOut() || r.lastHeartbeat.Load() < faultEnded.Add(-heartbeatWait).Unix() {
		return
	}
	r.log.Printf("librdkafka renewed its session and then gave it up, so %s of its delay do not count", kafkaSession)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.symptoms[overdue(kafkaRecords)] = r.symptoms[overdue(kafkaRecords)].Add(-kafkaSession)
}

func (f *Fault) kafkaTimesOut() bool { return f.kafkaProducer["message.timeout.ms"] != nil }

// allowResentRecords forgets the further copies of a record if each has a higher epoch than the one before: the producer got no
// response, and sent it as a new record. A copy with the same or a lower epoch is a retry or a late request, and still counts.
func (r *run) allowResentRecords(ctx context.Context) error {
	if !r.fault.kafkaTimesOut() {
		return nil
	}
	r.mu.Lock()
	jobs := slices.Clone(r.jobs)
	r.mu.Unlock()
	for id, j := range jobs {
		if j.kind != kafkaRecords || len(j.offsets) < 2 {
			continue
		}
		resent, previous := true, -1
		for _, offset := range slices.Sorted(slices.Values(j.offsets)) {
			epoch, err := r.epochAt(ctx, offset)
			if err != nil {
				return fmt.Errorf("read the epoch of the Kafka record at offset %d: %w", offset, err)
			}
			r.log.Printf("Kafka record %d is at offset %d with epoch %d", id, offset, epoch)
			resent, previous = resent && epoch > previous, epoch
		}
		if resent {
			r.update(id, func(j *job) { j.offsets = j.offsets[:1:1] })
		}
	}
	return nil
}

func (r *run) epochAt(ctx context.Context, offset int64) (epoch int, err error) {
	var fetched struct {
		Entries [1]struct {
			Records [1]struct{ TransactionID string }
		}
	}
	if err := r.call(ctx, "/fetch", object{"entries": []object{{"queue": kafkaTopic, "offset": offset, "maxBytes": 1}}}, &fetched); err != nil {
		return 0, err
	}
	_, err = fmt.Sscanf(fetched.Entries[0].Records[0].TransactionID, "k.%d.%d.", new(int64), &epoch)
	return epoch, err
}
