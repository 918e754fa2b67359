//go:build system && long

package e2e

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/testkit/stack"
)

// TestKafkaClientRetries applies four faults to each write of each client's producer and consumer, and compares the results of
// the sends with the records that are stored and read.
func TestKafkaClientRetries(t *testing.T) {
	// Not parallel, because its subtests are: see stack.ReserveCore.
	s := start(t, stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}})
	run := func(name string, test func(*kafkaCluster)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newKafkaCluster(t, s.newCluster(t, "")))
		})
	}
	for name := range kafkaClients(t) {
		modes := []bool{true, false}
		switch name {
		case "java", "spring", "franz-go":
			modes = modes[:1]
		case "kafka-go":
			modes = modes[1:]
		}
		for _, idempotent := range modes {
			for _, fault := range []string{"lost", "late", "limited", "newer"} {
				run(fmt.Sprintf("%s/idempotent=%t/%s", name, idempotent, fault), func(k *kafkaCluster) {
					c := k.newRetryingClient(name)
					c.runWithFault(fault, idempotent)
					c.compare(fault, idempotent)
				})
			}
		}
		if modes[0] && name != "kafkajs" && name != "platformatic" { // their overlapping sends have no order
			run(name+"/stream", func(k *kafkaCluster) { kafkaStreamKeepsItsOrder(k.newRetryingClient(name)) })
		}
		if strings.HasPrefix(name, "librdkafka") {
			run(name+"/abandoned", func(k *kafkaCluster) { kafkaAbandonedRequestsAreFenced(k.newRetryingClient(name)) })
		}
	}
	for _, name := range []string{"console", "kcat"} {
		for _, fault := range []string{"lost", "late", "limited"} {
			run(name+"/"+fault, func(k *kafkaCluster) { k.newRetryingClient(name).runToolWithFault(fault) })
		}
	}
	run("kafkajs/reconnect", kafkaJSKeepsItsOrderOnANewConnection)
}

// newFault returns the fault with that name. A late request waits for the call of release.
func (c *retryingClient) newFault(name string) (fault kafkaFault, release func()) {
	released := make(chan struct{})
	fault = loseResponse
	switch name {
	case "late":
		fault = func(x kafkaExchange) []byte {
			_ = x.client.Close()
			<-released
			return loseResponse(x)
		}
	case "limited":
		exhausted := c.exhaustedKey()
		fault = func(x kafkaExchange) []byte {
			x.logIn(exhausted)
			defer x.logIn(c.c.full)
			return c.proxy.forwardRefused(x)
		}
	}
	return fault, sync.OnceFunc(func() { close(released) })
}

func (c *retryingClient) runWithFault(name string, idempotent bool) {
	fault, release := c.newFault(name)
	defer release()
	writes := []kmsg.Key{kmsg.JoinGroup, kmsg.SyncGroup, kmsg.Heartbeat, kmsg.OffsetCommit}
	// After a closed connection, kafkajs and sarama fail to start instead of repeating InitProducerId.
	if idempotent && (name == "limited" || c.name != "kafkajs" && !strings.HasPrefix(c.name, "sarama")) {
		writes = append(writes, kmsg.InitProducerID)
	}
	over := map[kmsg.Key]func() bool{}
	for _, key := range writes {
		over[key] = c.proxy.next(key, fault)
	}
	c.launch(idempotent)
	if name == "newer" {
		c.interrupt(fault, "retried", "newer-1", "newer-2", "newer-3")
	} else {
		over[kmsg.Produce] = c.proxy.next(kmsg.Produce, fault)
		c.send("retried")
	}
	c.settle()
	c.send("later-1", "later-2", "later-3")
	c.settle()
	release()
	for key, done := range over {
		c.await("the fault of "+key.Name(), done)
	}
	c.send("last") // some clients replace a failed commit only after another record
	c.settle()
	c.await("the commit", func() bool { return c.committed("g") == c.offsetAt("t", -1) })
}

// runToolWithFault tests a command-line tool, which reports only an exit status. Each record has a batch of its own, so newer
// ones wait during every retry.
func (c *retryingClient) runToolWithFault(name string) {
	kcat := []string{
		"kcat", "-b", c.proxy.addr, "-E", "-X", "security.protocol=SASL_PLAINTEXT",
		"-X", "sasl.mechanism=PLAIN", "-X", "sasl.username=any", "-X", "sasl.password=" + c.c.full,
	}
	produce := slices.Concat(kcat, []string{"-P", "-t", "t", "-X", "enable.idempotence=true", "-X", "batch.num.messages=1"})
	consume := slices.Concat(kcat, []string{"-u", "-G", "g", "-X", "auto.offset.reset=earliest", "t"})
	if c.name == "console" {
		tools := newKafkaTools(c.kafkaCluster, kafkaPrograms(c.T))
		tools.addr = c.proxy.addr
		produce = tools.command("ConsoleProducer", "--producer.config", "--topic", "t", "--message-send-max-retries", "100", "--batch-size", "1")
		consume = tools.command("consumer.ConsoleConsumer", "--consumer.config", "--topic", "t", "--group", "g", "--from-beginning")
	}
	fault, release := c.newFault(name)
	defer release()
	over := map[kmsg.Key]func() bool{}
	for _, key := range []kmsg.Key{kmsg.InitProducerID, kmsg.Produce, kmsg.JoinGroup, kmsg.SyncGroup, kmsg.Heartbeat, kmsg.OffsetCommit} {
		over[key] = c.proxy.next(key, fault)
	}
	want := []string{"retried", "newer-1", "newer-2"}
	c.run(strings.Join(want, "\n")+"\n", produce...)
	c.start(consume)
	c.settle()
	release()
	for key, done := range over {
		c.await("the fault of "+key.Name(), done)
	}
	c.await("the commit", func() bool { return c.committed("g") == int64(len(want)) })
	if stored := c.storedValues("t"); !slices.Equal(stored, want) {
		c.Errorf("stored are %v, want %v", stored, want)
	}
}

func (c *retryingClient) compare(fault string, idempotent bool) {
	stored, confirmed := c.storedValues("t"), c.confirmed()
	for _, call := range c.calls {
		// kafkajs reuses sequence numbers during a retry, and platformatic whenever sends overlap, as the numbered ones do.
		mayFail := idempotent && (c.name == "kafkajs" && strings.HasPrefix(call, "newer") || c.name == "platformatic" && strings.Contains(call, "-"))
		if ok := slices.Contains(confirmed, call); ok != slices.Contains(stored, call) || !ok && !mayFail {
			c.Fatalf("%q: stored are %v\n%s", call, stored, &c.log)
		}
	}
	// Without idempotence, a request that has reached the gateway twice is stored twice.
	if !idempotent && fault != "limited" {
		return
	}
	if !idempotent || c.name == "kafkajs" { // their overlapping sends have no order
		slices.Sort(stored)
		slices.Sort(confirmed)
	}
	if !slices.Equal(stored, confirmed) {
		c.Errorf("stored are %v, want %v", stored, confirmed)
	}
}

// An idempotent producer loses three responses while its application keeps sending, so new records arrive at every stage of a retry.
func kafkaStreamKeepsItsOrder(c *retryingClient) {
	c.launch(true)
	stream := func() {
		for range 100 {
			n := strconv.Itoa(len(c.calls))
			c.send("a"+n, "b"+n, "c"+n)
			time.Sleep(2 * time.Millisecond)
		}
	}
	for range 3 {
		stream()
		lost := c.proxy.next(kmsg.Produce, loseResponse)
		stream()
		c.await("the lost response", lost)
	}
	c.settle()
	c.compare("lost", true)
}

// librdkafka gives up a request at its message timeout, and continues with a higher epoch.
func kafkaAbandonedRequestsAreFenced(c *retryingClient) {
	c.launch(true, "message.timeout.ms=15000")
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	defer release()
	over := c.proxy.next(kmsg.Produce, func(x kafkaExchange) []byte {
		<-released
		return loseResponse(x)
	})
	c.send("abandoned")
	c.settle()
	c.send("newer")
	c.settle()
	release()
	c.await("the late request", over)
	c.wantConfirmedStored("newer")
}

func kafkaJSKeepsItsOrderOnANewConnection(k *kafkaCluster) {
	c := k.newRetryingClient("kafkajs").launch(true)
	for client := range c.proxy.clients.Range {
		k.ok(client.(*net.TCPConn).CloseWrite())
		c.await("the client to close its side", func() bool {
			_, open := c.proxy.clients.Load(client)
			return !open
		})
	}
	c.send("a", "b")
	if c.settle(); !slices.Equal(k.storedValues("t"), c.calls) {
		k.Errorf("stored are %v\n%s", k.storedValues("t"), &c.output)
	}
}
