package monitor

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/internal/testkit/seeded"
)

// workload models what a broker reports about a healthy application. Times are seconds since the start of the day.
//
//   - The queue reports gets a job every five seconds, and its worker runs for 30 seconds every five minutes.
//   - The queue orders gets a job every five seconds, of which 2% fail once and wait a minute.
//   - The queue exports has a backlog behind its rate limit all day.
//   - Ten deployments each stop the workers of orders and exports for 20 seconds to two minutes.
type workload struct {
	second      int
	failures    []int
	deployments [][2]int

	// Incidents add to it.
	failed, stoppedAt int // jobs of orders, and the workers of exports
	groups, queues    []string
	expired           string
}

func newWorkload(random *rand.Rand, length int) workload {
	var w workload
	for second := 0; second < length; second += 5 {
		if random.IntN(50) == 0 {
			w.failures = append(w.failures, second)
		}
	}
	for hour := 8; hour < 18; hour++ {
		start := hour*length/24 + random.IntN(length/24-200)
		w.deployments = append(w.deployments, [2]int{start, start + 20 + random.IntN(101)})
	}
	return w
}

// groupAfter describes a group whose workers last polled some seconds ago. Like the broker, it calls that stopped from 30 seconds.
func groupAfter(queue string, idle, retrying, rateLimited int) string {
	return fmt.Sprintf(`{"name":"workers","queue":%q,"stopped":%t,"lastPollAt":%q,"failing":%t,"retrying":%d,"lagMessages":%d,"lagSeconds":%d,"rateLimitedSeconds":%d}`,
		queue, idle >= 30, time.Now().Add(-time.Duration(idle)*time.Second).Format(time.RFC3339), retrying > 0, retrying,
		idle/5+retrying+rateLimited, idle+rateLimited, rateLimited)
}

func periodicWorker(queue string, second int) string {
	return groupAfter(queue, max(0, second%300-30), 0, 0)
}

func (w *workload) respond(path string) string {
	var idle, retrying int
	for _, d := range w.deployments {
		if d[0] <= w.second && w.second < d[1] {
			idle = w.second - d[0]
		}
	}
	for _, failed := range w.failures {
		if failed <= w.second && w.second < failed+60 {
			retrying++
		}
	}
	exportsIdle := idle
	if w.stoppedAt > 0 {
		exportsIdle = w.second - w.stoppedAt
	}
	groups := append([]string{
		periodicWorker("reports", w.second), groupAfter("orders", idle, retrying+w.failed, 0), groupAfter("exports", exportsIdle, 0, 30000+w.second),
	}, w.groups...)
	queues := append([]string{`{"name":"reports"},{"name":"orders"},{"name":"exports"},{"name":"payments"}`}, w.queues...)
	return respond(path, "["+strings.Join(groups, ",")+"]", strings.Join(queues, ","), w.expired)
}

// incident is a real problem, which is a finding as soon as it starts.
type incident struct {
	start  func()
	words  string // of its email
	repeat bool   // start it at every check until it is mailed
}

// incidentsOf returns an incident of each kind for acme. The first two are on queues whose noise holds the same finding open.
func incidentsOf(s *mailServer, w *workload) map[string]incident {
	group := func(json string) func() { return func() { w.groups = append(w.groups, json) } }
	queue := func(json string) func() { return func() { w.queues = append(w.queues, json) } }
	sql := func(statement string) func() { return func() { s.query(statement, s.acme) } }
	call := func(routine string) func() {
		return sql("SELECT queengate." + routine + " FROM queengate.clusters WHERE id = $1")
	}
	return map[string]incident{
		findings.FailingJobs: {words: "Jobs in orders are failing", start: func() { w.failed = 50 }},
		findings.Stopped:     {words: "stopped reading exports", start: func() { w.stoppedAt = w.second - 30 }},
		findings.Paused:      {words: "b is paused", start: group(`{"name":"b","queue":"payments","pausedAt":"2030-01-10T00:00:00Z"}`)},
		findings.Lagging:     {words: "c is 5 min behind", start: group(`{"name":"c","queue":"payments","lagMessages":9,"lagSeconds":301}`)},
		findings.Unread:      {words: "typo has no consumer group", start: queue(`{"name":"typo","noConsumerSeconds":301,"messages":{"pending":3}}`)},
		findings.DeadLetters: {words: "60 dead letters", start: queue(deadLetters(60))},
		findings.Expired:     {words: "50 unfinished messages expired", start: func() { w.expired = `{"queueName":"payments","unfinishedMsgs":50}` }},
		findings.Schedule:    {words: "The schedule nightly", start: sql(addSchedule)},
		findings.Limit:       {words: "the storage quota is full", start: func() { s.storage = 1 << 50 }},
		findings.Maintenance: {words: "Writes paused", start: func() { s.switches.Push = new(true) }},
		findings.ExpiringKey: {words: "The API key prod", start: call("issue_api_key(id, 'prod', sha256('k'), 'PROD0000', '{read}', NULL, now() + '6 days')")},
		findings.Webhook:     {words: "410 Gone", start: func() { s.hook(s.acme).respond(410) }},
		findings.Status:      {words: "the operator has blocked them", start: call("set_cluster_status(id, 'push_blocked')")},
		findings.Deletion:    {words: "unless an owner undoes that", start: call("schedule_deletion(tenant_id, id)")},
		findings.Closed:      {words: "unless an owner reopens it", start: call("schedule_deletion(tenant_id, NULL)")},
		findings.FailingWebhook: {
			words: "its events are not delivered", start: func() { s.hook(s.acme).respond(500) },
		},
		findings.Refusals: {
			words: "Message rate limit", repeat: true,
			start: sql(`INSERT INTO queengate.refusals VALUES (gen_random_uuid(), $1, now(), '{"limit":{"name":"msgs"}}')`),
		},
	}
}

// tick runs one check and the mail sender, and returns the bodies of the emails by the name of their recipient.
func (s *mailServer) tick(m *Monitor) map[string][]string {
	s.advance(interval)
	s.must(s.check(m))
	bodies := map[string][]string{}
	if len(s.query("SELECT '' FROM queengate.mail_queue LIMIT 1")) > 0 {
		for _, mail := range s.collect() {
			bodies[mail.To[:3]] = append(bodies[mail.To[:3]], mail.Body)
		}
	}
	return bodies
}

// The group long replays all 24 hours.
func TestShortDayOfNoiseAndIncidents(t *testing.T) { replayDay(t, 3*3600) }

// replayDay takes two tenants through the same day of some seconds. Joy's stays healthy, and Ann's has the incidents in its second half.
func replayDay(t *testing.T, length int) {
	s := newMailServer(t)
	s.query("SELECT queengate.create_cell('us', 'http://us.invalid')")
	cluster := s.newTenant("healthy", "us")
	s.query("SELECT queengate.create_user((queengate.cluster($1)).tenant_id, 'joy@example.com')", cluster)
	s.query("SELECT queengate.grant_cluster_role($1, 'joy@example.com', 'admin')", cluster)
	s.must(s.cache.Load(t.Context()))
	healthy := newWorkload(seeded.Rand(0), length)
	troubled := healthy
	workloads := map[string]*workload{"healthy": &healthy, "acme": &troubled}
	s.serve = func(cluster, path string) string {
		if w := workloads[cluster]; w != nil {
			return w.respond(path)
		}
		return respond(path, "[]", "", "")
	}

	var incidents []incident
	byKind := incidentsOf(s, &troubled)
	for _, kind := range slices.Backward(slices.Sorted(maps.Keys(findings.Kinds))) {
		if findings.Kinds[kind].ListedOnly {
			continue
		}
		if byKind[kind].start == nil {
			t.Fatalf("add an incident of the kind %s to incidentsOf", kind)
		}
		if kind != findings.Deletion && kind != findings.Closed {
			incidents = append(incidents, byKind[kind])
		}
	}
	incidents = append(incidents, byKind[findings.Deletion], byKind[findings.Closed]) // last, because they silence the others

	m, emails := s.gateway(), map[string][]string{}
	var current *incident
	var began time.Time
	for second := 0; second < length; second += int(interval.Seconds()) {
		healthy.second, troubled.second = second, second
		if second >= length/2 && second%(length/48) == 0 && len(incidents) > 0 {
			current, incidents, began = &incidents[0], incidents[1:], s.now
		}
		if current != nil && (current.repeat || began.Equal(s.now)) {
			current.start()
			s.must(s.cache.Load(t.Context()))
		}
		sent := s.tick(m)
		for name, bodies := range sent {
			emails[name] = append(emails[name], bodies...)
		}
		switch {
		case current == nil:
		case strings.Contains(strings.Join(sent["ann"], ""), current.words):
			t.Logf("%q was mailed after %v", current.words, s.now.Sub(began))
			current = nil
		case s.now.Sub(began) >= 2*time.Minute:
			t.Errorf("%q was not mailed within two minutes, after %d emails", current.words, len(emails["ann"]))
			current = nil
		}
	}
	t.Logf("%d emails on the healthy day, and %d with the incidents", len(emails["joy"]), len(emails["ann"]))
	if n := len(emails["joy"]); n == 0 || n > 5 || len(incidents) > 0 {
		t.Errorf("%d incidents were left out, and the healthy tenant got %d emails:\n%s", len(incidents), n, strings.Join(emails["joy"], "\n"))
	}
}
