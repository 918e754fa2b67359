package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/testkit/launch"
)

// jitWarmUps is how often each load runs on Apache Kafka before it is measured, so that the JVM has compiled its code.
const jitWarmUps = 3

// apacheKafka runs one node of Apache Kafka from its first use, with its data on PostgreSQL's disk.
type apacheKafka struct {
	w       *world
	process *launch.Process
}

type kafkaLoad func(kafkaServer, context.Context, time.Duration) (sample, error)

// run measures a load. With fsync, Kafka flushes a partition's log before it acknowledges a batch.
func (a *apacheKafka) run(load kafkaLoad, fsync bool) func(context.Context, time.Duration) (sample, error) {
	runs := jitWarmUps + 1
	return func(ctx context.Context, d time.Duration) (s sample, err error) {
		if err := a.start(ctx); err != nil {
			return s, err
		}
		k := a.server()
		if fsync {
			k.configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: "flush.messages", Value: new("1")}}
		}
		for i := 0; i < runs && err == nil; i++ {
			s, err = load(k, ctx, d)
			err = errors.Join(err, k.deleteTopics(ctx))
			syscall.Sync() // or the next case would wait for this one's writes
		}
		runs = 1
		return sample{rate: s.rate, p50: s.p50, p99: s.p99}, err
	}
}

func (a *apacheKafka) server() kafkaServer { return kafkaServer{w: a.w, process: a.process} }

// setFsync chooses whether Kafka flushes every log before it acknowledges a write, those of offsets and transactions too.
func (k kafkaServer) setFsync(ctx context.Context, on bool) error {
	c, err := k.client()
	if err != nil {
		return err
	}
	defer c.Close()
	setting := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: "log.flush.interval.messages", Op: kmsg.IncrementalAlterConfigOpSet}
	setting.Value = new(strconv.Itoa(math.MaxInt64))
	if on {
		setting.Value = new("1")
	}
	alter := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeBroker, Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{setting}},
	}}
	altered, err := alter.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(altered.Resources[0].ErrorCode)
}

func (a *apacheKafka) start(ctx context.Context) error {
	if a.process != nil {
		return nil
	}
	if _, err := program("mvn"); err != nil {
		return err
	}
	root, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}").Output()
	if err != nil {
		return fmt.Errorf("find the repository: %w", err)
	}
	dir := filepath.Join(filepath.Dir(a.w.data), "apache-kafka")
	install := exec.CommandContext(ctx, "mvn", "--batch-mode", "--quiet", "dependency:copy-dependencies", "-DoutputDirectory="+dir)
	install.Dir, install.Stdout, install.Stderr = filepath.Join(string(bytes.TrimSpace(root)), "test", "clients", "kafka"), os.Stderr, os.Stderr
	if err := install.Run(); err != nil {
		return fmt.Errorf("install Apache Kafka: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	a.process, err = launch.Kafka(ctx, dir, dir, "-Xms1g", "-Xmx1g", "-XX:+UseG1GC") // as kafka-server-start.sh sets them
	return err
}

func (a *apacheKafka) stop() error {
	if a.process != nil {
		a.process.Kill()
	}
	return nil
}

// deleteTopics frees the disk, which Apache Kafka fills at hundreds of megabytes a second.
func (k kafkaServer) deleteTopics(ctx context.Context) error {
	c, err := k.client()
	if err != nil {
		return err
	}
	defer c.Close()
	all, err := new(kmsg.MetadataRequest).RequestWith(ctx, c)
	if err != nil {
		return err
	}
	req := kmsg.DeleteTopicsRequest{TimeoutMillis: 60_000}
	for _, t := range all.Topics {
		if !strings.HasPrefix(*t.Topic, "__") {
			req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{Topic: t.Topic})
		}
	}
	deleted, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	for _, t := range deleted.Topics {
		if t.ErrorCode != kerr.UnknownTopicOrPartition.Code { // the list can still have a topic of the last deletion
			err = errors.Join(err, kerr.ErrorForCode(t.ErrorCode))
		}
	}
	return err
}
