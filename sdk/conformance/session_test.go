//go:build system

package conformance

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// session is one run of a scenario: an SDK, a proxy, and a cluster and queue of its own. Scenarios do not share a cluster, because a
// busy broker with few cores runs a cluster's slow requests one at a time.
type session struct {
	*testing.T
	*proxy
	sdk    *sdk
	server *server
	queue  string // also the name of its KV namespace
	key    string
	client fields // overrides of the client's options

	disrupt, restore func()
}

func newSession(t *testing.T, d *sdk, server *server) *session {
	return &session{
		T: t, proxy: newProxy(t, server.url), sdk: d, server: server,
		queue: fmt.Sprint("q", serial.Add(1)), key: server.newKey(t, fields{}), client: fields{},
	}
}

// limit moves the session to a new cluster with these limits.
func (s *session) limit(limits fields) { s.key = s.server.newKey(s.T, limits) }

// call is a command that the session's driver runs.
type call struct {
	*sdkdriver.Command
	s *session
}

func (s *session) begin(op string, args fields) call {
	s.Helper()
	client := fields{"url": s.proxy.url, "key": s.key}
	maps.Copy(client, s.client)
	command := fields{"op": op, "client": client, "queue": s.queue, "ns": s.queue}
	maps.Copy(command, args)
	c, err := s.sdk.process.Begin(command)
	if err != nil {
		s.Fatal(err)
	}
	return call{c, s}
}

// wait returns the SDK's error, or nil.
func (c call) wait(result any) *sdkdriver.Error {
	c.s.Helper()
	ctx, cancel := context.WithTimeout(c.s.Context(), scenarioTimeout)
	defer cancel()
	err := c.Wait(ctx, result)
	sdkErr, ok := errors.AsType[*sdkdriver.Error](err)
	if err != nil && !ok {
		c.s.Fatal(err)
	}
	return sdkErr
}

// do runs a command that must succeed.
func do[T any](s *session, op string, args fields) (result T) {
	s.Helper()
	if err := s.begin(op, args).wait(&result); err != nil {
		s.Fatalf("%s: %v", op, err)
	}
	return result
}

// fail runs a command that must fail with this outcome, and with this code unless it is "".
func (s *session) fail(op string, args fields, code, outcome string) *sdkdriver.Error {
	s.Helper()
	err := s.begin(op, args).wait(nil)
	if err == nil || code != "" && err.Code != code || err.Outcome != outcome {
		s.Fatalf("%s: got the error %v, want the code %q and the outcome %q", op, err, code, outcome)
	}
	return err
}

func equal[T any](s *session, what string, got, want T) {
	s.Helper()
	if !reflect.DeepEqual(got, want) {
		s.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func (s *session) await(what string, ok func() bool) {
	s.Helper()
	testkit.Eventually(s.T, scenarioTimeout, what, ok)
}

// awaitDepth waits until the group has n messages left to complete. The response to an ack may come much later.
func (s *session) awaitDepth(n int) {
	s.Helper()
	s.await(fmt.Sprint("a depth of ", n), func() bool { return s.depth() == n })
}

func (s *session) depth() int {
	s.Helper()
	var depth struct{ Pending int }
	s.api("GET", "/resources/queues/"+url.PathEscape(s.queue)+"/depth?group=g", nil, &depth)
	return depth.Pending
}

// items returns one item for each payload, without ids.
func items(payloads ...string) (list []fields) {
	for _, payload := range payloads {
		list = append(list, fields{"data": payload})
	}
	return list
}

// numbered returns the payloads m0, m1, and so on.
func numbered(n int) (payloads []string) {
	for i := range n {
		payloads = append(payloads, fmt.Sprint("m", i))
	}
	return payloads
}

func (s *session) push(payloads ...string) []sdkdriver.Result {
	s.Helper()
	return do[[]sdkdriver.Result](s, "push", fields{"items": items(payloads...)})
}

// statuses lists the status of each result; an error counts as failed.
func statuses(results []sdkdriver.Result) (list []string) {
	for _, r := range results {
		if r.Error != nil {
			r.Status = "failed"
		}
		list = append(list, r.Status)
	}
	return list
}

// api calls the server directly, so that checks depend on neither the SDK nor the proxy. It retries a 503, which can still
// come after a restart or an outage.
func (s *session) api(method, path string, body, result any) {
	s.Helper()
	s.await("the server to serve "+path, func() bool {
		err := s.server.request(s.Context(), s.key, method, "/api/v1"+path, body, result)
		if err != nil && !errors.Is(err, errUnavailable) {
			s.Fatal(err)
		}
		return err == nil
	})
}

// seed pushes string payloads to a partition. Each is also its own transaction id.
func (s *session) seed(partition string, payloads ...string) {
	s.Helper()
	var list []fields
	for _, payload := range payloads {
		list = append(list, fields{"queue": s.queue, "partition": partition, "transactionId": payload, "payload": payload})
	}
	s.api("POST", "/push", fields{"items": list}, nil)
}

// stored returns the string payloads in a queue's default partition. It reads by offset, which costs no deliveries.
func (s *session) stored(queue string) (payloads []string) {
	s.Helper()
	var fetched struct {
		Entries []struct{ Records []struct{ Payload string } }
	}
	s.api("POST", "/fetch", fields{"entries": []fields{{"queue": queue, "partition": "Default", "offset": 0}}}, &fetched)
	for _, record := range fetched.Entries[0].Records {
		payloads = append(payloads, record.Payload)
	}
	return payloads
}

func (s *session) wantStored(queue string, want ...string) {
	s.Helper()
	equal(s, "the messages of "+queue, s.stored(queue), want)
}

type deadLetter struct{ TransactionID, ErrorMessage string }

func (s *session) deadLetters() []deadLetter {
	s.Helper()
	var list struct{ Messages []deadLetter }
	s.api("GET", "/dlq?queue="+url.QueryEscape(s.queue), nil, &list)
	return list.Messages
}

// wantDeadLetter waits for the queue's only dead letter.
func (s *session) wantDeadLetter(id, text string) {
	s.Helper()
	s.await("a dead letter", func() bool { return len(s.deadLetters()) > 0 })
	if got := s.deadLetters(); len(got) != 1 || got[0].TransactionID != id || !strings.Contains(got[0].ErrorMessage, text) {
		s.Fatalf("got the dead letters %v, want only %s with the error %q", got, id, text)
	}
}

// wantDrained requires that the group has completed every message of the default partition: a new one comes next.
func (s *session) wantDrained() {
	s.Helper()
	s.seed("Default", "end")
	equal(s, "the messages left for the group", s.popIDs(), []string{"end"})
}

// popIDs waits for the group's next messages.
func (s *session) popIDs() (ids []string) {
	s.Helper()
	var popped struct{ Messages []sdkdriver.Message }
	s.api("GET", "/pop/queue/"+url.PathEscape(s.queue)+"?consumerGroup=g&subscriptionMode=all&wait=true&timeout=90000", nil, &popped)
	for _, m := range popped.Messages {
		ids = append(ids, m.TransactionID)
	}
	return ids
}

// group adds the group g, which reads from the start, to a command's fields.
func group(args fields) fields {
	all := fields{"group": "g", "from": "all"}
	maps.Copy(all, args)
	return all
}

// consumer is a running consume command, whose handler is the scenario.
type consumer struct {
	call
	seen int // deliveries that next has returned
}

func (s *session) consume(args fields) *consumer {
	s.Helper()
	return s.consumeWith(group(args))
}

// consumeWith is consume without the group g.
func (s *session) consumeWith(args fields) *consumer {
	s.Helper()
	c := &consumer{call: s.begin("consume", args)}
	s.Cleanup(func() { _ = c.Send(fields{"op": "stop"}) }) // an error means that the driver has gone
	return c
}

func (c *consumer) send(line fields) {
	c.s.Helper()
	if err := c.Send(line); err != nil {
		c.s.Fatal(err)
	}
}

// stop shuts the consumer down and waits for it.
func (c *consumer) stop() {
	c.s.Helper()
	c.send(fields{"op": "stop"})
	if err := c.wait(nil); err != nil {
		c.s.Fatalf("the consumer ended with %v", err)
	}
}

// awaitLog waits until the SDK has logged a line that contains text.
func (c call) awaitLog(text string) {
	c.s.Helper()
	c.s.await("a log line with "+text, func() bool {
		return slices.ContainsFunc(c.Events("log"), func(e sdkdriver.Event) bool { return strings.Contains(e.Text, text) })
	})
}

func (c call) wantNoLog() {
	c.s.Helper()
	for _, e := range c.Events("log") {
		c.s.Errorf("nothing failed, but the SDK logged: %s", e.Text)
	}
}

// delivery is one call of the handler.
type delivery struct {
	sdkdriver.Message
	c      *consumer
	number int
}

// poll returns the next delivery if there is one.
func (c *consumer) poll() (d delivery, ok bool) {
	events := c.Events("message")
	if len(events) == c.seen {
		return d, false
	}
	c.seen++
	return delivery{events[c.seen-1].Message, c, events[c.seen-1].Delivery}, true
}

func (c *consumer) next() (d delivery) {
	c.s.Helper()
	c.s.await("a delivery", func() (ok bool) {
		d, ok = c.poll()
		return ok
	})
	return d
}

// expect returns the next delivery, which must be this attempt of this message.
func (c *consumer) expect(id string, attempt int) delivery {
	c.s.Helper()
	d := c.next()
	if d.TransactionID != id || d.DeliveryAttempt != attempt {
		c.s.Fatalf("got delivery %d of %s, want delivery %d of %s", d.DeliveryAttempt, d.TransactionID, attempt, id)
	}
	return d
}

func (d delivery) reply(action string, args fields) {
	d.c.s.Helper()
	line := fields{"op": "reply", "delivery": d.number, "action": action}
	maps.Copy(line, args)
	d.c.send(line)
}

func (d delivery) complete() { d.reply("return", nil) }

func (d delivery) throw(text string) { d.reply("throw", fields{"text": text}) }

func (d delivery) commit(steps ...fields) sdkdriver.Event {
	d.c.s.Helper()
	d.reply("commit", fields{"steps": steps})
	return d.awaitEvent("committed")
}

func (d delivery) awaitEvent(kind string) (found sdkdriver.Event) {
	d.c.s.Helper()
	d.c.s.await("the event "+kind, func() bool {
		return slices.ContainsFunc(d.c.Events(kind), func(e sdkdriver.Event) bool {
			found = e
			return e.Delivery == d.number
		})
	})
	return found
}

func decode[T any](s *session, text string) (value T) {
	s.Helper()
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		s.Fatalf("%v: %s", err, text)
	}
	return value
}

// The steps of a transaction.

const hour = 3_600_000

func pushStep(queue, payload string) fields {
	return fields{"op": "push", "queue": queue, "item": fields{"data": payload}}
}

func (s *session) onceStep(key string) fields {
	return fields{"op": "once", "ns": s.queue, "key": key, "ttlMs": hour}
}

func (s *session) timerStep(key string) fields {
	return fields{"op": "schedule", "queue": s.queue, "key": key, "item": fields{"data": key}, "delayMs": hour}
}

func steps(list ...fields) fields { return fields{"steps": list} }

type committed struct{ AlreadyDone bool }
