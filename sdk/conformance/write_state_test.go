//go:build system

package conformance

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

// These functions describe what the server has stored, for the rows of write_rows_test.go. They bypass the driver and the proxy.

func describeAll(parts []string) string { return cmp.Or(strings.Join(parts, " "), "nothing") }

// readWith returns the result of a read by a Go client.
func readWith[T any](s *session, read func(*client.Client) (T, error)) T {
	s.Helper()
	c, err := client.New(client.Options{URLs: []string{s.server.url}, Key: s.key})
	equal(s, "the error of a new client", err, nil)
	defer c.Close()
	result, err := read(c)
	equal(s, "the error of a read", err, nil)
	return result
}

func (s *session) listed(state string) []delayedJob {
	var page struct{ Jobs []delayedJob }
	s.api("GET", "/jobs?consumerGroup=g&queue="+s.queue+"&state="+state, nil, &page)
	return page.Jobs
}

// readJobs lists the payloads of the unfinished and dead jobs, with their states.
func readJobs(s *session) string {
	var jobs []string
	for _, state := range []string{"dead", "retrying", "running", "waiting", "delayed"} {
		for _, job := range s.listed(state) {
			jobs = append(jobs, state+":"+job.Data)
		}
	}
	return describeAll(jobs)
}

// wantListedJobsToRun ends all delays, and requires that a worker gets the payloads that the lists have shown.
func (s *session) wantListedJobsToRun() {
	var want, got []string
	s.api("POST", "/queues/"+s.queue+"/jobs/retry-all", fields{"consumerGroup": "g"}, nil)
	for _, job := range slices.Concat(s.listed("retrying"), s.listed("waiting"), s.listed("delayed")) {
		if job.TimerKey != "" {
			s.api("POST", "/queues/"+s.queue+"/jobs/retry", fields{"timerKey": job.TimerKey}, nil)
		}
		want, got = append(want, job.Data), append(got, s.settleNext("completed", 0))
	}
	slices.Sort(want)
	slices.Sort(got)
	equal(s, "the jobs that ran", got, want)
}

// readRetries lists the retrying jobs that are due.
func readRetries(s *session) string {
	var page struct {
		Jobs []struct{ Data, RetryAt string }
	}
	s.api("GET", "/jobs?consumerGroup=g&state=retrying&queue="+s.queue, nil, &page)
	var due []string
	for _, job := range page.Jobs {
		if job.RetryAt == "" {
			due = append(due, "due:"+job.Data)
		}
	}
	return describeAll(due)
}

func (s *session) redrives() []client.Redrive {
	return readWith(s, func(c *client.Client) ([]client.Redrive, error) { return c.Redrives(s.Context(), s.queue, 0) })
}

func readAfterRedrives(s *session) string {
	s.await("the redrives to end", func() bool {
		return !slices.ContainsFunc(s.redrives(), func(r client.Redrive) bool { return !r.Progress.Done })
	})
	return describeAll(slices.Sorted(strings.FieldsSeq(readJobs(s)))) // a redrive runs beside other calls
}

func readKey(s *session) string {
	entry := readWith(s, func(c *client.Client) (client.KVResult, error) { return c.KV(s.queue).Get(s.Context(), "x") })
	if !entry.Found {
		return "nothing"
	}
	return strings.Trim(string(entry.Value), `"`)
}

func readLock(s *session) string {
	holders := readWith(s, func(c *client.Client) ([]client.Permit, error) { return c.LockHolders(s.Context(), s.queue) })
	return []string{"free", "held"}[len(holders)]
}

// readOrNothing reads a resource that may not exist.
func readOrNothing[T any](path string, describe func(T) string) func(*session) string {
	return func(s *session) string {
		var result T
		target := strings.ReplaceAll(path, "NAME", s.queue)
		if err := s.server.request(s.Context(), s.key, "GET", "/api/v1"+target, nil, nil); err != nil && strings.Contains(err.Error(), ": 404 ") {
			return "nothing"
		}
		s.api("GET", target, nil, &result)
		return describe(result)
	}
}

var (
	readRetryLimit = readOrNothing("/resources/queues/NAME", func(q client.QueueDetail) string { return fmt.Sprint(q.Options.RetryLimit) })
	readSchedule   = readOrNothing("/schedules/NAME", func(r wire.Schedule) string { return activity[r.Paused] + ":" + strings.Trim(string(r.Payload), `"`) })
	readGroup      = readOrNothing("/resources/queues/NAME/depth?group=g", func(d client.Depth) string { return activity[d.Paused] })
	readGroupJobs  = readOrNothing("/jobs?queue=NAME&consumerGroup=g&state=waiting", func(p fields) string { return "waiting:" + summarize(p["jobs"]) })

	activity = map[bool]string{false: "active", true: "paused"}
)

// readEphemeral lists the messages that an ephemeral queue holds, by reading them as a new group.
func readEphemeral(s *session) string {
	var popped struct{ Messages []struct{ Payload string } }
	s.api("GET", fmt.Sprintf("/ephemeral/pop?queue=%s&group=r%d&batch=10&autoAck=true", s.queue, serial.Add(1)), nil, &popped)
	var payloads []string
	for _, m := range popped.Messages {
		payloads = append(payloads, m.Payload)
	}
	return describeAll(payloads)
}

func readEphemeralLength(s *session) string {
	for _, q := range readWith(s, func(c *client.Client) ([]wire.EphemeralQueue, error) { return c.EphemeralQueues(s.Context()) }) {
		if q.Queue == s.queue {
			return fmt.Sprint(q.Options.MaxLength)
		}
	}
	return "nothing"
}

func readStream(s *session) string {
	for _, q := range readWith(s, func(c *client.Client) ([]wire.StreamQuery, error) { return c.Streams(s.Context()) }) {
		if q.Name == s.queue {
			return q.ConfigHash
		}
	}
	return "nothing"
}
