//go:build system

package e2e

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/time/rate"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

const (
	// siteRequests is how many requests of a site exceed a limit. At 11 units each, they would spend a budget of refusals.
	siteRequests = 1200
	siteWorkers  = 8
	// ordinaryPlan has a burst for all requests of a case, so no client exceeds the request rate however fast the machine is.
	ordinaryPlan = `{"max_req_per_sec":60,"req_burst":2000,%s}`
	delayHeader  = "X-Queen-Refusal-Delay"
)

// ordinaryEvent is something that happens to a tenant who stays within the plan's request rate.
type ordinaryEvent struct {
	limits     string
	begin, end func(*testing.T, *cluster) // optional

	// The request that exceeds the limit pushes that many bytes to the queue. With none, it is a long poll.
	queue string
	bytes int

	status     int
	code       wire.Code
	kafkaError string // "" if Kafka clients only wait
	stopsAll   bool   // other pushes can get the same refusal
	firstGroup int    // how many records a Kafka producer begins with, if not five
}

// TestOrdinaryClientsGetPromptAndTrueAnswers lets clients with default settings meet each event, in a cluster of their own.
// The documented refusal must arrive without a delay by the budget of refusals, allowed calls must pass, and confirmed
// messages must be stored in order. The gateway counts the delays, so only a server without enough CPU time can cause a false failure.
// Its cases fill two cores, so it does not run beside the package's other tests.
func TestOrdinaryClientsGetPromptAndTrueAnswers(t *testing.T) {
	const defaultThrottle = "QUEENGATE_GATEWAY_MAX_AUTH_FAILURES=120"
	s := start(t, stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}, Env: []string{defaultThrottle}})
	tooLargeAfter := func(begin, end func(*testing.T, *cluster)) ordinaryEvent {
		return ordinaryEvent{
			limits: `"max_payload_bytes":500`, begin: begin, end: end, queue: "excess", bytes: 1000,
			status: 413, code: wire.PayloadTooLarge, kafkaError: "MSG_SIZE_TOO_LARGE",
		}
	}
	events := map[string]ordinaryEvent{
		"rate": { // of the plan free
			limits: `"max_msgs_per_sec":20,"msgs_burst":100`, queue: "excess", bytes: 1,
			status: 429, code: wire.RateLimited, stopsAll: true, firstGroup: 700,
		},
		"count": {
			limits: `"max_queues":2`, queue: "third", bytes: 1,
			status: 403, code: wire.QuotaExceeded, kafkaError: "POLICY_VIOLATION",
		},
		"payload":    tooLargeAfter(nil, nil),
		"poll slots": {limits: `"max_parked_pops":1`, begin: takePollSlot, status: 429, code: wire.RateLimited},
		"storage": {
			limits: `"max_retained_bytes":20000`, queue: "excess", bytes: 10_000,
			status: 403, code: wire.StorageQuotaExceeded, kafkaError: "POLICY_VIOLATION", stopsAll: true,
		},
		"revoked key": tooLargeAfter(useRevokedKey, wantPromptLoginForm),
		"own flood":   tooLargeAfter(floodAndStop, nil),
	}
	clients := map[string]func(*testing.T, *cluster, ordinaryEvent){
		"a connection per request": func(t *testing.T, c *cluster, e ordinaryEvent) { runSite(t, c, e, false) },
		"pool":                     func(t *testing.T, c *cluster, e ordinaryEvent) { runSite(t, c, e, true) },
		"librdkafka":               runLibrdkafka,
		"SDK":                      runSDKBesideSite,
	}

	// The cases mostly wait, so they all run at once, whatever the flag -parallel says.
	var running sync.WaitGroup
	for eventName, e := range events {
		for clientName, run := range clients {
			running.Go(func() {
				t.Run(eventName+"/"+clientName, func(t *testing.T) { meetEvent(t, s, e, run) })
			})
		}
	}
	running.Wait()
}

func meetEvent(t *testing.T, s *system, e ordinaryEvent, run func(*testing.T, *cluster, ordinaryEvent)) {
	c := s.newCluster(t, fmt.Sprintf(ordinaryPlan, e.limits))
	k := newKafkaCluster(t, c)
	k.create("orders", 1)
	k.create("excess", 1)
	k.client.Close()
	if e.begin != nil {
		e.begin(t, c)
	}
	before := c.delayedRefusals(t)
	run(t, c, e)
	if delayed := c.delayedRefusals(t) - before; delayed > 0 {
		t.Errorf("%d refusals were delayed", delayed)
	}
	if e.end != nil {
		e.end(t, c)
	}
}

func (c *cluster) delayedRefusals(t *testing.T) int64 {
	return decode[wire.EffectiveLimits](t, c.asOperator(t).get("/clusters/"+c.slug+"/effective").body).DelayedRefusals
}

func takePollSlot(t *testing.T, c *cluster) {
	var polling sync.WaitGroup
	t.Cleanup(polling.Wait)
	polling.Go(func() {
		for t.Context().Err() == nil {
			_, _ = c.try(t.Context(), "GET", "/api/v1/pop/queue/excess?wait=true&timeout=50000&consumerGroup=idle", nil)
		}
	})
	c.arrives(t, "excess", "idle")
}

// sendAndHangUp sends the headers of a push, and does not wait for its refusal.
func (c *cluster) sendAndHangUp(key string, declaredBytes int) error {
	addr := strings.TrimPrefix(c.proc.Credentials.GatewayURL, "http://")
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	const head = "POST /api/v1/push HTTP/1.1\r\nHost: %s\r\nAuthorization: Bearer %s\r\nContent-Length: %d\r\n\r\n"
	_, err = fmt.Fprintf(conn, head, addr, key, declaredBytes)
	return err
}

// useRevokedKey sends 50 requests a second with a revoked key until the test ends, after enough to spend a budget.
func useRevokedKey(t *testing.T, c *cluster) {
	revoked := c.newKey(t, c.id, []string{"produce"})
	c.exec(t, `SELECT queengate.revoke_api_key(cluster_id, id) FROM queengate.api_keys WHERE hash = sha256($1)`, []byte(revoked))
	for range siteRequests / 2 {
		noError(t, c.sendAndHangUp(revoked, 0))
	}
	var sending sync.WaitGroup
	t.Cleanup(sending.Wait)
	sending.Go(func() {
		for pace := rate.NewLimiter(50, 1); pace.Wait(t.Context()) == nil; {
			if err := c.sendAndHangUp(revoked, 0); err != nil {
				t.Error(err)
			}
		}
	})
}

func wantPromptLoginForm(t *testing.T, c *cluster) {
	login := c.call(t, "GET", "/auth/me", nil, func(r *http.Request) { r.Header.Del("Authorization") })
	if login.status != http.StatusUnauthorized || login.header.Get(delayHeader) != "" {
		t.Errorf("the login form at the same address got %d, delayed by %q ms", login.status, login.header.Get(delayHeader))
	}
}

// floodAndStop sends large pushes until their refusals are delayed. For five seconds after that, a site sends 50 small ones a second.
func floodAndStop(t *testing.T, c *cluster) {
	testkit.Eventually(t, testkit.Patience, "a delayed refusal", func() bool {
		for range 30 {
			noError(t, c.sendAndHangUp(c.read, 15_000_000))
		}
		return c.delayedRefusals(t) > 0
	})
	pace := rate.NewLimiter(50, 1)
	for range 5 * 50 {
		noError(t, pace.Wait(t.Context()))
		noError(t, c.sendAndHangUp(c.read, 0))
	}
}

// randomText returns text that storage cannot compress much.
func randomText(size int) string {
	var text strings.Builder
	for text.Len() < size {
		text.WriteString(rand.Text())
	}
	return text.String()[:size]
}

func pushOf(queue, partition, id string, payload any) m {
	return m{"items": []m{{"queue": queue, "partition": partition, "transactionId": id, "payload": payload}}}
}

// runSite exceeds the limit from several workers. In between, each pushes numbers to its own partition, and reads.
func runSite(t *testing.T, c *cluster, e ordinaryEvent, pooled bool) {
	site := *c
	site.client = &http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{DisableKeepAlives: !pooled}}
	defer site.client.CloseIdleConnections()
	var refusals, delays atomic.Int64
	// passes sends a request and reports whether it succeeded. Only a busy machine may cause a timeout, after which it is repeated.
	passes := func(method, path string, body any, mayBeRefused bool) bool {
		r, err := site.try(t.Context(), method, path, body)
		for giveUp := time.Now().Add(testkit.Patience); errors.Is(err, context.DeadlineExceeded) && time.Now().Before(giveUp); {
			r, err = site.try(t.Context(), method, path, body)
		}
		if r.header.Get(delayHeader) != "" {
			delays.Add(1)
		}
		switch {
		case err == nil && r.status < 300:
			return true
		case mayBeRefused && r.status == e.status && strings.Contains(string(r.body), `"code":"`+string(e.code)+`"`):
			refusals.Add(1)
		default:
			t.Errorf("%s %s: got %d %s, %v", method, path, r.status, r.body, err)
		}
		return false
	}

	confirmed := make([][]int, siteWorkers)
	var workers sync.WaitGroup
	for worker := range siteWorkers {
		workers.Go(func() {
			partition := fmt.Sprint("site-", worker)
			for n := 0; n < siteRequests/siteWorkers && !t.Failed(); n++ {
				id := fmt.Sprint(partition, "-", n)
				if n%15 == 0 {
					if passes("POST", "/api/v1/push", pushOf("orders", partition, id, n), e.stopsAll) {
						confirmed[worker] = append(confirmed[worker], n)
					}
					passes("GET", "/api/v1/resources/queues", nil, false)
				}
				if e.bytes > 0 {
					passes("POST", "/api/v1/push", pushOf(e.queue, "Default", id, randomText(e.bytes)), true)
				} else if n%50 == 0 { // a long poll waits for a second before any 4xx
					passes("GET", "/api/v1/pop/queue/excess?wait=true&timeout=1000", nil, true)
				}
			}
		})
	}
	workers.Wait()
	if refusals.Load() == 0 || delays.Load() > 0 {
		t.Errorf("the site got %d refusals, and %d had a stated delay", refusals.Load(), delays.Load())
	}
	for worker, numbers := range confirmed {
		c.wantNumbers(t, fmt.Sprint("site-", worker), numbers)
	}
}

// wantNumbers requires that a partition of the queue orders holds exactly these numbers.
func (c *cluster) wantNumbers(t *testing.T, partition string, want []int) {
	t.Helper()
	var stored []int
	for len(stored) < len(want) {
		popped := c.pop(t, "orders/partition/"+partition, "batch=100&autoAck=true").Messages
		if len(popped) == 0 {
			break
		}
		for _, message := range popped {
			stored = append(stored, decode[int](t, message.Data))
		}
	}
	if !slices.Equal(stored, want) {
		t.Errorf("partition %s has %v, but %v were confirmed", partition, stored, want)
	}
}

// runSDKBesideSite meets the limit with the SDK and then makes allowed calls, while a site of the same tenant is being refused.
func runSDKBesideSite(t *testing.T, c *cluster, e ordinaryEvent) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*testkit.Patience)
	defer cancel()
	sdk := c.sdk(t, c.full)
	var confirmed []int
	var calling sync.WaitGroup
	defer func() {
		calling.Wait()
		c.wantNumbers(t, "sdk", confirmed)
	}()
	check := func(what string, err error, mayBeRefused bool) {
		refusal, _ := errors.AsType[*client.Error](err)
		documented := mayBeRefused && refusal != nil && refusal.Code == e.code
		if err != nil && !documented {
			t.Errorf("%s: %v", what, err)
		}
	}
	calling.Go(func() {
		for n := range 10 {
			if e.bytes > 0 {
				_, err := sdk.Push(ctx, client.Item{Queue: e.queue, Payload: randomText(e.bytes)})
				check("the excess", err, true)
				if err == nil && !e.stopsAll {
					t.Error("the excess was accepted")
				}
			} else { // the SDK repeats a poll without a slot until it gets a message
				_, err := sdk.Push(ctx, client.Item{Queue: "jobs", Payload: n})
				check("a job", err, false)
				_, err = sdk.Pop(ctx, "jobs", client.PopOptions{Wait: time.Second, AutoAck: true})
				check("a poll", err, false)
			}
			_, err := sdk.Push(ctx, client.Item{Queue: "orders", Partition: "sdk", Payload: n})
			check("a push", err, e.stopsAll)
			if err == nil {
				confirmed = append(confirmed, n)
			}
			_, err = sdk.KV("settings").Get(ctx, "theme")
			check("a KV read", err, false)
		}
	})
	runSite(t, c, e, false)
}

func runLibrdkafka(t *testing.T, c *cluster, e ordinaryEvent) {
	k := newKafkaCluster(t, c)
	firstGroup := cmp.Or(e.firstGroup, 5)
	output := k.run("", "/usr/bin/python3", "ordinary.py", e.queue, strconv.Itoa(e.bytes), strconv.Itoa(firstGroup))
	result := decode[struct {
		Confirmed []int
		Errors    []string
	}](t, []byte(output))
	mayLoseLast := e.stopsAll && e.kafkaError != ""
	if strings.Join(result.Errors, " ") != e.kafkaError || !mayLoseLast && len(result.Confirmed) != firstGroup+20 {
		t.Errorf("got %d confirmations and the errors %q, want %q", len(result.Confirmed), result.Errors, e.kafkaError)
	}

	var stored []int
	for _, record := range k.poll(k.dial(c.full, kgo.ConsumeTopics("orders")), int(k.offsetAt("orders", -1))) {
		stored = append(stored, decode[int](t, record.Key))
	}
	if !slices.Equal(stored, result.Confirmed) {
		last := stored[max(0, len(stored)-25):]
		t.Errorf("the topic has %d records for %d confirmed ones, and ends with %v", len(stored), len(result.Confirmed), last)
	}
}
