package recovery

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"time"
)

const kafkaTopic, kafkaGroup = "records", "readers"

//go:embed kafka_client.py
var kafkaClient string

// startKafka runs librdkafka's producer and consumer on a topic with one partition.
func (r *run) startKafka(ctx context.Context) error {
	var p process
	// Only the system's Python sees the package that scripts/need.sh installs.
	if err := r.startProcess(ctx, &p, "librdkafka", []string{"/usr/bin/python3", "-c", kafkaClient}, r.serveKafka); err != nil {
		return err
	}
	_, addr := r.lab.ClientAddrs()
	p.send(object{"address": addr, "key": r.key, "topic": kafkaTopic, "group": kafkaGroup, "producer": r.fault.kafkaProducer})
	r.every(time.Second/2, func() {
		record := job{workload: workload{kafkaRecords, "librdkafka"}, queue: kafkaTopic, sequence: kafkaTopic, unconfirmed: true}
		p.send(object{"id": r.add(record, 1)[0]})
	})
	return nil
}

func (r *run) serveKafka(events *json.Decoder) error {
	c := &consumer{name: "librdkafka", mayRepeat: true} // after a rebalance, it reads again from its last periodic commit
	for {
		var e struct {
			Event, Text string
			Value       payload
			Offset      int64
			Heartbeat   int64
		}
		if err := events.Decode(&e); err != nil {
			return err
		}
		switch id := e.Value.ID; e.Event {
		case "record":
			r.update(id, func(j *job) { j.storedAt(e.Offset) })
			_, _, finish := r.start(id, c, 1)
			finish()
		case "accepted":
			r.update(id, func(j *job) { j.unconfirmed, j.accepted = false, true })
		case "refused":
			r.update(id, func(j *job) { j.unconfirmed = false })
			r.observe(refusedRecords)
			r.log.Printf("librdkafka: cannot produce record %d: %s", id, e.Text)
		case "lost":
			r.lastHeartbeat.Store(e.Heartbeat)
			r.log.Println("librdkafka: gave up its session; its last heartbeat was at", time.Unix(e.Heartbeat, 0).UTC().Format(time.TimeOnly))
		case "fatal":
			return errors.New(e.Text)
		default:
			r.log.Println("librdkafka:", e.Event, e.Text)
		}
	}
}
