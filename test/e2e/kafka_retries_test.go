//go:build system

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/testkit"
)

// retryingClient is a client's program behind a fault proxy.
type retryingClient struct {
	*kafkaPipe
	proxy *kafkaProxy
	calls []string // each is the values of one send, separated by spaces
}

func (k *kafkaCluster) newRetryingClient(name string) *retryingClient {
	k.ctx = k.Context() // each wait has its own limit
	return &retryingClient{kafkaPipe: &kafkaPipe{kafkaCluster: k, name: name, ended: make(chan error, 1)}, proxy: k.newProxy()}
}

// launch starts the program, and waits until a first record has come through.
func (c *retryingClient) launch(idempotent bool, args ...string) *retryingClient {
	env := []string{"env", "REPORT=1", "KAFKA=" + c.proxy.addr}
	if idempotent {
		env = append(env, "IDEMPOTENT=1")
	}
	c.input = c.start(slices.Concat(env, kafkaClients(c.T)[c.name], args))
	c.send("first")
	// On a busy machine, a JVM needs longer to start than await allows.
	testkit.Eventually(c, 10*time.Minute, "the program to create its topic", func() bool { return len(c.ended) > 0 || c.offsetAt("t", -1) >= 0 })
	c.settle()
	return c
}

func (c *retryingClient) send(calls ...string) {
	c.calls = append(c.calls, calls...)
	_, _ = fmt.Fprintln(c.input, strings.Join(calls, "\n")) // await reports a program that has ended
}

func (c *retryingClient) await(what string, done func() bool) {
	c.Helper()
	if c.wait(c.T, what, done); c.failed {
		c.FailNow()
	}
}

func (c *retryingClient) reported(result, call string) bool {
	return strings.Contains(c.log.String(), result+" <"+call+">")
}

// settle waits until every send has a result, and the group has read all that is stored.
func (c *retryingClient) settle() {
	c.Helper()
	for _, call := range c.calls {
		c.await("the result of "+call, func() bool { return c.reported("confirmed", call) || c.reported("failed", call) })
	}
	for _, value := range c.storedValues("t") {
		c.await("the consumer to read "+value, func() bool { return strings.Contains("\n"+c.output.String(), "\n"+value+"\n") })
	}
}

// confirmed returns the values whose send has succeeded, in the order of the calls.
func (c *retryingClient) confirmed() (values []string) {
	for _, call := range c.calls {
		if c.reported("confirmed", call) {
			values = append(values, strings.Fields(call)...)
		}
	}
	return values
}

// wantConfirmedStored requires that exactly the confirmed values are stored, in any order, and that the calls are among them.
func (c *retryingClient) wantConfirmedStored(calls ...string) {
	c.Helper()
	c.settle()
	stored, confirmed := slices.Sorted(slices.Values(c.storedValues("t"))), slices.Sorted(slices.Values(c.confirmed()))
	if !slices.Equal(stored, confirmed) || slices.ContainsFunc(calls, func(call string) bool { return c.reported("failed", call) }) {
		c.Errorf("stored: %v\n%s", stored, &c.log)
	}
}

// interrupt sends a call, whose request gets the fault. The client learns of that only after it was given the newer calls.
func (c *retryingClient) interrupt(fault kafkaFault, call string, newer ...string) {
	c.Helper()
	reached, proceed := make(chan struct{}, 1), make(chan struct{})
	defer close(proceed)
	c.proxy.next(kmsg.Produce, func(x kafkaExchange) []byte {
		response := fault(x)
		reached <- struct{}{}
		<-proceed
		return response
	})
	c.send(call)
	c.await("the request", func() bool { return len(reached) > 0 })
	c.send(newer...)
}

func loseResponse(x kafkaExchange) []byte {
	x.forward()
	return nil
}

// kafkajs gives the sequence numbers of a failed request to its next send.
func kafkaJSSendsDuringARetry(k *kafkaCluster) {
	c := k.newRetryingClient("kafkajs").launch(true)
	c.interrupt(loseResponse, "a b c", "d", "e f")
	c.wantConfirmedStored("a b c")

	var large strings.Builder
	for i := range 2000 {
		fmt.Fprint(&large, " v", i)
	}
	k.c.override(k.T, `{"max_msgs_per_sec":20,"msgs_burst":100}`)
	k.c.settle(k.T)
	k.create("debt", 1)
	debt, _ := k.produceRaw("debt", time.Minute, rawBatch(-1, -1, 20_000, "1")) // so that the rate refuses the next send
	k.wantCode("the first large batch", debt[0].ErrorCode, nil)
	c.interrupt(c.proxy.forwardRefused, large.String()[1:], "g h i j k")
	k.c.override(k.T, "")
	c.wantConfirmedStored(large.String()[1:], "g h i j k")
}
