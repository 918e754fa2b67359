package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// The applications have the same figures.
const (
	pipelineStages     = 4
	pipelinePartitions = 1000
	pipelineBatch      = 100
)

const (
	pipelineWorkers = 8 // of each stage
	pipelineOptions = `{"dedupWindowSeconds":300,"retentionEnabled":true,"completedRetentionSeconds":60}`
	// pipelineStall is the longest time without progress. It exceeds a lease, which a restart can make a batch wait for.
	pipelineStall = 2 * time.Minute
)

// pipelines measures a pipeline of four stages with each SDK, and on Apache Kafka.
func (w *world) pipelines() group {
	const everyPartition = pipelinePartitions * pipelineBatch
	goApp := w.goPipelineApp()
	withGo := &pipeline{w: w, command: []string{goApp}, inFlight: 20_000, warmUp: everyPartition}
	forwarding := &pipeline{w: w, command: []string{goApp}, mode: "forward", inFlight: 20_000, warmUp: everyPartition}
	withNode := &pipeline{w: w, command: []string{"node", appsFolder + "/pipeline.js"}, inFlight: 10_000, warmUp: everyPartition}
	withPython := &pipeline{w: w, command: []string{"scripts/python.sh", appsFolder + "/pipeline.py"}, inFlight: 5000, warmUp: everyPartition}
	// Kafka's transactions need a deep pipeline to grow large, and its JVM needs time to compile.
	onKafka := &pipeline{w: w, command: []string{goApp}, inFlight: 100_000, warmUp: 20 * everyPartition, kafka: &apacheKafka{w: w}}
	return group{
		name: "pipeline", prepare: w.buildPipelineApp, ownColumns: pipelineColumns(),
		ownProfile: []string{"pipeline-go", "pipeline-forward", "pipeline-node", "pipeline-python", "pipeline-kafka-fsync", "pipeline-kafka"},
		cases: []kase{
			{"pipeline-go", "four stages over 1,000 partitions with the Go SDK", withGo.measure},
			{"pipeline-forward", "the same with stages that forward payloads unchanged", forwarding.measure},
			{"pipeline-node", "the same with TypeScript", withNode.measure},
			{"pipeline-python", "the same with Python", withPython.measure},
			{"pipeline-kafka-fsync", "the same with franz-go's transactions on Apache Kafka, with fsync", onKafka.measureKafka(true)},
			{"pipeline-kafka", "the same without fsync", onKafka.measureKafka(false)},
		},
		ratios: []ratio{
			{"Go / Apache Kafka with fsync", "pipeline-go", "pipeline-kafka-fsync", 0, 0},
			{"Go / Apache Kafka without fsync", "pipeline-go", "pipeline-kafka", 0, 0},
		},
		finish: func() error {
			return errors.Join(withGo.stop(), forwarding.stop(), withNode.stop(), withPython.stop(), onKafka.stop(), onKafka.kafka.stop())
		},
	}
}

// pipelineColumns report the rate in events, and costs per message. Each stage's queue stores an event as one message.
func pipelineColumns() []column {
	return []column{
		rateColumn("events/s"),
		cpuColumn("application CPU µs/msg", func(s sample) time.Duration { return s.loader }),
		cpuColumn("queengate or Kafka CPU µs/msg", func(s sample) time.Duration { return s.ours }),
		cpuColumn("PostgreSQL CPU µs/msg", func(s sample) time.Duration { return s.postgres }),
	}
}

func (w *world) goPipelineApp() string { return w.data + "-pipeline" }

// buildPipelineApp compiles this checkout's application with the SDK of w.sdkSource, if that is set.
func (w *world) buildPipelineApp(ctx context.Context) error {
	root, err := sdkdriver.Root()
	if err != nil {
		return err
	}
	args := []string{"-C", cmp.Or(w.sdkSource, root), "build", "-o", w.goPipelineApp()}
	for _, file := range []string{"main.go", "event.go", "queengate.go", "kafka.go"} {
		args = append(args, filepath.Join(root, "test/bench/pipeline", file))
	}
	build := exec.CommandContext(ctx, "go", args...)
	build.Stderr = os.Stderr
	return build.Run()
}

// pipeline is one application with its queues. It keeps running between repetitions, because creating 4,000 partitions takes long.
type pipeline struct {
	w        *world
	command  []string
	mode     string       // of the application
	kafka    *apacheKafka // nil: it runs on Queengate
	inFlight int          // the most events that are pushed and have not passed the last stage
	warmUp   int          // events before the first measurement

	app     *appProcess
	granted int // events that the producers have been allowed to push
}

func (p *pipeline) start(ctx context.Context) (err error) {
	in := appInput{
		System: "queengate", Address: "https://" + strings.Replace(p.w.gatewayTLS.addr, "127.0.0.1", "localhost", 1),
		Key: p.w.up.Credentials.APIKey, Queue: fresh("pipeline"), Mode: p.mode, Concurrency: pipelineWorkers,
	}
	if p.w.profileTo != "" {
		in.Profile = strings.TrimSuffix(p.w.profileTo, ".pprof") + "-app.pprof"
	}
	create := func(queue string) error { return p.w.gatewayTLS.configure(queue, pipelineOptions) }
	if p.kafka != nil {
		server := p.kafka.server()
		in.System, in.Address, in.Key = "kafka", server.process.Credentials.KafkaAddr, server.process.Credentials.APIKey
		create = func(topic string) error { return server.createTopic(ctx, topic, pipelinePartitions) }
	}
	for stage := range pipelineStages {
		if err := create(fmt.Sprint(in.Queue, "-", stage)); err != nil {
			return err
		}
	}
	if p.app, err = p.w.startApp(ctx, p.command, in); err != nil {
		return err
	}
	return p.finish(ctx, p.warmUp)
}

func (p *pipeline) stop() error {
	if p.app == nil {
		return nil
	}
	return p.app.stop()
}

// step lets the producers push as much as inFlight allows, up to a total of limit events, and reads the application's count.
func (p *pipeline) step(ctx context.Context, limit int) error {
	if err := settle(ctx, 20*time.Millisecond); err != nil {
		return err
	}
	allowed := min(limit, p.app.count+p.inFlight)
	batches := max(allowed-p.granted, 0) / pipelineBatch
	p.granted += batches * pipelineBatch
	return p.app.send(batches)
}

// finish waits until exactly total events have passed the last stage.
func (p *pipeline) finish(ctx context.Context, total int) error {
	progressAt := time.Now()
	for p.app.count != total {
		before := p.app.count
		if err := p.step(ctx, total); err != nil {
			return err
		}
		if p.app.count != before {
			progressAt = time.Now()
		}
		if time.Since(progressAt) > pipelineStall {
			return fmt.Errorf("%d events were pushed, but %d have passed the last stage", p.granted, p.app.count)
		}
	}
	return nil
}

// run keeps the pipeline full for d, or offers perSecond events unless that is 0.
func (p *pipeline) run(ctx context.Context, d time.Duration, perSecond float64) (sample, error) {
	began, before, grantedBefore := time.Now(), p.app.count, p.granted
	window, appCPU, kafkaCPU := p.w.open(), treeRunTime(p.app.pid), p.kafkaCPU()
	for time.Since(began) < d {
		limit := p.app.count + p.inFlight
		if perSecond > 0 {
			limit = grantedBefore + int(perSecond*time.Since(began).Seconds())
		}
		if err := p.step(ctx, limit); err != nil {
			return sample{}, err
		}
	}
	events := p.app.count - before
	messages := max(events*pipelineStages, 1)
	s := window.close(int64(messages))
	s.rate /= pipelineStages
	s.loader = (treeRunTime(p.app.pid) - appCPU) / time.Duration(messages)
	if p.kafka != nil {
		s.ours, s.postgres = (p.kafkaCPU()-kafkaCPU)/time.Duration(messages), 0
	}
	return s, nil
}

func (p *pipeline) kafkaCPU() time.Duration {
	if p.kafka == nil {
		return 0
	}
	return runTime(p.kafka.process.PID())
}

// measure fills the pipeline, measures it for d and empties it.
func (p *pipeline) measure(ctx context.Context, d time.Duration) (sample, error) {
	if p.app == nil {
		if err := p.start(ctx); err != nil {
			return sample{}, err
		}
	}
	if _, err := p.run(ctx, 2*appWarmUp, 0); err != nil {
		return sample{}, err
	}
	profiled := p.w.profile(p.w.up.Credentials.OpsURL, d)
	s, err := p.run(ctx, d, 0)
	if err != nil {
		return s, err
	}
	return s, errors.Join(profiled(), p.finish(ctx, p.granted))
}

func (p *pipeline) measureKafka(fsync bool) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, d time.Duration) (sample, error) {
		if err := p.kafka.start(ctx); err != nil {
			return sample{}, err
		}
		if p.app == nil { // it warms up faster without fsync
			if err := p.start(ctx); err != nil {
				return sample{}, err
			}
			syscall.Sync()
		}
		if err := p.kafka.server().setFsync(ctx, fsync); err != nil {
			return sample{}, err
		}
		defer syscall.Sync() // or the next case would wait for this one's writes
		return p.measure(ctx, d)
	}
}
