// Command pipeline is the Go application of the benchmark group with that name, on Queengate or Apache Kafka.
// test/bench/peerload/apps/README.md describes its input and output.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"runtime/pprof"
	"sync/atomic"
)

const (
	stages     = 4
	partitions = 1000
	batchSize  = 100
	producers  = 8
)

type input struct {
	System, Address, Key, Queue, Profile string
	Mode                                 string // "forward": stages hand on payloads unchanged
	Concurrency                          int    // workers of each stage
}

// system is a queue service.
type system interface {
	// push stores a batch of one partition in the first stage's queue.
	push(ctx context.Context, events []event) error
	// runStage consumes a stage's queue for ever.
	runStage(ctx context.Context, stage int)
}

type app struct {
	input
	ledgers  [stages]ledger
	finished atomic.Int64 // events that have passed the last stage
}

func main() {
	stdin := json.NewDecoder(bufio.NewReader(os.Stdin))
	var a app
	check(stdin.Decode(&a.input))
	if a.Profile != "" {
		file, err := os.Create(a.Profile)
		check(err)
		check(pprof.StartCPUProfile(file))
		defer pprof.StopCPUProfile()
	}
	open := openQueengate
	if a.System == "kafka" {
		open = openKafka
	}
	credits := make(chan struct{}, partitions)
	a.start(context.Background(), open(&a), credits)
	for granted := 0; ; {
		fmt.Println(a.finished.Load(), 0)
		if stdin.Decode(&granted) != nil {
			return
		}
		for range granted {
			credits <- struct{}{}
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func (a *app) queue(stage int) string { return fmt.Sprint(a.Queue, "-", stage) }

// start runs the stages, and producers that each push one batch per credit to their partitions in turn.
func (a *app) start(ctx context.Context, s system, credits <-chan struct{}) {
	for stage := range stages {
		go s.runStage(ctx, stage)
	}
	for first := range producers {
		go func() {
			for seq := int64(0); ; seq += batchSize {
				for partition := first; partition < partitions; partition += producers {
					<-credits
					check(s.push(ctx, newBatch(partition, seq)))
				}
			}
		}()
	}
}
