// Command peerload runs one load against RabbitMQ or NATS JetStream for the benchmark. It reads the load as
// JSON from standard input and prints the result. It is a separate module so that the product does not depend on their clients.
package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// patience bounds every wait for a server.
	patience = time.Minute
	// A payload starts with {"at": and the time at which it was sent, in 19 digits of nanoseconds.
	stampFrom, stampTo = 6, 25
)

// queues is the number of queues or streams.
var queues = 4

// prefetch is the number of unacknowledged messages per consumer.
const prefetch = 100

// system is a server with empty queues. Each producer and consumer has its own connection, which ends with the process.
type system interface {
	// producer returns a function that publishes to a queue and waits until all is confirmed.
	producer() (func(queue int, bodies [][]byte) error, error)
	// consume starts a consumer that acknowledges each message and then calls acked.
	consume(queue int, acked func(body []byte, delivered time.Time)) error
	deleteQueues() error
}

type load struct {
	System, Addr                string
	Producers, Batch, Consumers int
	Queues                      int  // 0: the default
	Messages                    int  // at which producers stop; 0: at the end of Time
	PerSecond                   int  // 0: as fast as confirmed
	Drain                       bool // consumers start when the producers have ended
	WarmUp, Time                time.Duration
	Payloads                    [][]byte

	from, until time.Time // of the measured window
	sent, acked atomic.Int64

	mu         sync.Mutex
	latencies  []time.Duration // of the messages acknowledged in the window
	deliveries []time.Duration // their times from publish to delivery
}

type result struct {
	Rate                 float64
	P50, P99, Delivery50 time.Duration
}

func main() {
	var l load
	check(json.NewDecoder(os.Stdin).Decode(&l))
	open := map[string]func(string) (system, error){"rabbitmq": openRabbitMQ, "nats": openNATS}[l.System]
	if open == nil {
		log.Fatalf("unknown system %q", l.System)
	}
	queues = cmp.Or(l.Queues, queues)
	s, err := open(l.Addr)
	check(err)
	r := l.run(s)
	check(s.deleteQueues())
	check(json.NewEncoder(os.Stdout).Encode(r))
}

// check ends the process on an error: a load with a failure has no result.
func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func queueName(i int) string { return fmt.Sprint("q", i) }

func (l *load) run(s system) result {
	if l.Drain {
		l.produce(s)
		began := time.Now()
		l.startConsumers(s)
		l.awaitAcks()
		return result{Rate: float64(l.sent.Load()) / time.Since(began).Seconds()}
	}
	l.startConsumers(s)
	l.produce(s)
	if l.Consumers == 0 {
		return result{Rate: float64(l.sent.Load()) / (l.WarmUp + time.Since(l.from)).Seconds()}
	}
	l.awaitAcks()
	n := len(l.latencies)
	if n == 0 {
		check(errors.New("no message was acknowledged within the measured time"))
	}
	slices.Sort(l.latencies)
	slices.Sort(l.deliveries)
	return result{float64(n) / l.Time.Seconds(), l.latencies[n/2], l.latencies[n*99/100], l.deliveries[n/2]}
}

func (l *load) produce(s system) {
	var wg sync.WaitGroup
	ticks := make(chan time.Time, l.PerSecond)
	for range l.Producers {
		publish, err := s.producer()
		check(err)
		wg.Go(func() {
			bodies := make([][]byte, l.Batch)
			for {
				at, paced := <-ticks
				if !paced {
					if at = time.Now(); l.PerSecond > 0 || at.After(l.until) || l.Messages > 0 && l.sent.Load() >= int64(l.Messages) {
						return
					}
				}
				stamp := strconv.FormatInt(at.UnixNano(), 10)
				for i := range bodies {
					bodies[i] = bytes.Clone(l.Payloads[rand.IntN(len(l.Payloads))])
					copy(bodies[i][stampFrom:stampTo], stamp)
				}
				check(publish(rand.IntN(queues), bodies))
				l.sent.Add(int64(l.Batch))
			}
		})
	}
	l.mu.Lock()
	l.from = time.Now().Add(l.WarmUp)
	l.until = l.from.Add(l.Time)
	l.mu.Unlock()
	for at := time.Now(); l.PerSecond > 0 && at.Before(l.until); at = at.Add(time.Second / time.Duration(l.PerSecond)) {
		time.Sleep(time.Until(at))
		ticks <- at
	}
	close(ticks) // starts producers that are not paced, and ends the others
	wg.Wait()
}

func (l *load) startConsumers(s system) {
	var wg sync.WaitGroup
	for i := range l.Consumers {
		wg.Go(func() { check(s.consume(i%queues, l.record)) })
	}
	wg.Wait()
}

func (l *load) record(body []byte, delivered time.Time) {
	if l.Drain { // only the rate counts
		l.acked.Add(1)
		return
	}
	sent, err := strconv.ParseInt(string(body[stampFrom:stampTo]), 10, 64)
	check(err)
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); now.After(l.from) && now.Before(l.until) {
		l.latencies = append(l.latencies, now.Sub(time.Unix(0, sent)))
		l.deliveries = append(l.deliveries, delivered.Sub(time.Unix(0, sent)))
	}
	l.acked.Add(1)
}

func (l *load) awaitAcks() {
	for began := time.Now(); l.acked.Load() < l.sent.Load(); time.Sleep(5 * time.Millisecond) {
		if time.Since(began) > patience {
			log.Fatalf("only %d of %d messages arrived", l.acked.Load(), l.sent.Load())
		}
	}
}
