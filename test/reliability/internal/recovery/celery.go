package recovery

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

const celeryQueue = "celery"

//go:embed celery_client.py
var celeryClient string

// celeryCommand returns the command of the Celery client with the SDK at root.
func celeryCommand(root, packages string) ([]string, error) {
	sdk := filepath.Join(root, "sdk/python")
	if _, err := os.Stat(filepath.Join(packages, "celery")); err != nil {
		return nil, fmt.Errorf("find Celery, which `make bin/celery/.packages` installs: %w", err)
	}
	return []string{"env", "PYTHONPATH=" + sdk + ":" + packages, filepath.Join(root, "scripts/python.sh"), "-c", celeryClient}, nil
}

// startCelery sends tasks with and without acks_late to a worker, until the load stops.
func (r *run) startCelery(ctx context.Context) error {
	if err := r.configure(ctx, celeryQueue, object{"unordered": true}); err != nil {
		return err
	}
	if err := r.startProcess(ctx, &r.celery, "Celery", r.celeryCommand, r.serveCelery); err != nil {
		return err
	}
	r.celery.send(object{"url": r.url, "workerURL": r.workerURL, "key": r.key, "queue": celeryQueue})
	r.every(time.Second, func() { r.sendTasks(time.Second / 10) })
	return nil
}

// sendTasks sends one Celery task with acks_late and one without.
func (r *run) sendTasks(length time.Duration) {
	for client, late := range map[string]bool{"early ack": false, "acks_late": true} {
		task := job{workload: workload{celeryTasks, client}, queue: celeryQueue, partition: defaultPartition, length: length, unconfirmed: true}
		r.celery.send(object{"job": r.add(task, 1)[0], "seconds": length.Seconds(), "late": late})
	}
}

func (r *run) serveCelery(events *json.Decoder) error {
	c, finishers := &consumer{name: "Celery worker"}, map[int]func(){}
	for {
		var e struct {
			Event, Text string
			ID          int
		}
		if err := events.Decode(&e); err != nil {
			return err
		}
		switch e.Event {
		case "started":
			var repeat bool
			if _, repeat, finishers[e.ID] = r.start(e.ID, c, 1); repeat {
				r.observe("repeated jobs")
			}
		case "finished":
			finishers[e.ID]()
		case "accepted":
			r.update(e.ID, func(j *job) { j.unconfirmed, j.accepted = false, true })
		case "refused":
			r.update(e.ID, func(j *job) { j.unconfirmed = false })
			r.observe("refused Celery tasks")
			r.log.Printf("Celery: cannot send task %d: %s", e.ID, e.Text)
		}
	}
}
