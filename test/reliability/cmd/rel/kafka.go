package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/queengate/queengate/test/reliability/hist"
	"github.com/queengate/queengate/test/reliability/internal/kafka"
	"github.com/queengate/queengate/test/reliability/lab"
)

const kafkaUsage = "[-rounds N] [-seed N]    Kafka clients through HAProxy and three gateways, with kills and rebalances"

var kafkaCommand = command{name: "kafka", usage: kafkaUsage, run: runKafka}

// Below these counts a run proves nothing.
const minKafkaRecords, minKafkaCommits, minKafkaRebalances = 1000, 50, 8

func runKafka(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet("rel kafka", flag.ContinueOnError)
	flags.SetOutput(stderr)
	rounds := flags.Int("rounds", 2, "how often each fault is injected")
	seed := flags.Uint64("seed", 0, "of the faults' order and pauses; 0 draws one")
	product := flags.String("product", ".", "the product's source, or a folder below it")
	binary := flags.String("binary", "", "a built product instead of its source")
	out := flags.String("out", defaultOut(), "where runs are kept")
	if err := flags.Parse(args); err != nil {
		return exitUsage
	}
	b, err := prepare(ctx, *product, *binary, *out)
	if err != nil {
		fmt.Fprintln(stderr, "rel kafka:", err)
		return exitUsage
	}
	b = b.printingTo(stdout)
	if *seed == 0 {
		*seed = uint64(time.Now().UnixNano())
	}
	b.say("seed %d", *seed)
	dir := filepath.Join(b.out, time.Now().UTC().Format("20060102T150405")+"_kafka")
	r, err := b.kafka(ctx, dir, *rounds, rand.New(rand.NewPCG(*seed, 0)))
	b.say("%d records acknowledged, %d commits, %d assignments", r.Acknowledged, r.Commits, r.Rebalances)
	for _, violation := range r.Violations {
		b.say("%s", violation)
	}
	switch {
	case err != nil || len(r.Violations) > 0:
		b.say("FAIL; the logs are in %s", dir)
		if err != nil {
			fmt.Fprintln(stderr, "rel kafka:", err)
		}
		return exitFail
	case r.Acknowledged < minKafkaRecords || r.Commits < minKafkaCommits || r.Rebalances < minKafkaRebalances:
		b.say("UNKNOWN: too few operations")
		return exitUnknown
	}
	b.say("PASS")
	_ = os.RemoveAll(dir) // what is left is only a waste of space
	return exitPass
}

func (b *bench) kafka(ctx context.Context, dir string, rounds int, random *rand.Rand) (_ kafka.Result, err error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return kafka.Result{}, err
	}
	rec, err := hist.Create(filepath.Join(dir, "history.jsonl.gz"), hist.Header{Run: filepath.Base(dir)})
	if err != nil {
		return kafka.Result{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Duration(3+rounds)*time.Minute)
	defer cancel()
	l, ctx, err := lab.Up(ctx, rec, lab.Config{Dir: dir, Binary: b.binary, Brokers: 2, Gateways: 3, Mesh: true, Spool: b.spool, Balancer: true, Kafka: true})
	defer func() { err = errors.Join(err, l.Down(), l.Broken(), l.Panics(), rec.Close()) }()
	if err != nil {
		return kafka.Result{}, err
	}
	tenant, err := l.NewTenant(ctx, "kafka", &hist.Limits{})
	if err != nil {
		return kafka.Result{}, err
	}
	return kafka.Run(ctx, l.Balancer.Kafka, tenant.Key, func() error { return b.kafkaFaults(ctx, l, rounds, random) })
}

// kafkaFaults stops and restarts every gateway, every broker and PostgreSQL, one at a time.
func (b *bench) kafkaFaults(ctx context.Context, l *lab.Lab, rounds int, random *rand.Rand) error {
	type fault struct {
		name   string
		end    func(context.Context, syscall.Signal) error
		signal syscall.Signal
		start  func(context.Context) error
	}
	faults := []fault{{"PostgreSQL", l.Primary.End, syscall.SIGQUIT, l.Primary.Start}, {"gw1", l.Gateways[0].End, syscall.SIGTERM, l.Gateways[0].Restart}}
	for _, g := range l.Gateways {
		faults = append(faults, fault{g.Name, g.End, syscall.SIGKILL, g.Restart})
	}
	for _, br := range l.Brokers {
		faults = append(faults, fault{br.Name, br.End, syscall.SIGKILL, br.Restart})
	}
	for range rounds {
		for _, i := range random.Perm(len(faults)) {
			time.Sleep(2*time.Second + time.Duration(random.IntN(2000))*time.Millisecond)
			f := faults[i]
			b.say("%s: %s", f.name, f.signal)
			if err := f.end(ctx, f.signal); err != nil {
				return err
			}
			if err := f.start(ctx); err != nil {
				return err
			}
		}
	}
	time.Sleep(3 * time.Second) // load after the last fault too
	return nil
}
