//go:build system

package conformance

import (
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// Scenarios in which the server restarts or its database fails.

// pushAcross waits for a push that began while the server was down. On a busy machine a restart can outlast the SDK's
// retries; the caller then repeats the push with the ids in the error.
func (s *session) pushAcross(push call, began time.Time, payload string) {
	s.Helper()
	if err := push.wait(nil); err != nil {
		if took := time.Since(began); took < retryTime || len(err.TransactionIDs) != 1 {
			s.Fatalf("the push gave up after %v: %v", took, err)
		}
		do[any](s, "push", fields{"items": []fields{{"data": payload, "transactionId": err.TransactionIDs[0]}}})
	}
}

func restart(s *session) {
	s.client["url"] = s.server.url
	s.push("before")
	c := s.consume(fields{"concurrency": 16})
	c.next().complete()

	s.disrupt()
	began := time.Now()
	push := s.begin("push", fields{"items": items("during")})
	c.awaitLog("")
	s.restore()

	s.pushAcross(push, began, "during")
	s.completeUntil(c, "during")
	c.stop()
	s.wantStored(s.queue, "before", "during")
}

// completeUntil completes deliveries up to the one with this payload. An earlier one returns if its ack was cut off.
func (s *session) completeUntil(c *consumer, payload string) {
	s.Helper()
	for done := false; !done; {
		d := c.next()
		d.complete()
		done = decode[string](s, string(d.Data)) == payload
	}
}

// defaultsLoseNothing runs a producer and a worker without options through a 429, a restart, and 20 seconds in which
// the handler fails.
func defaultsLoseNothing(s *session) {
	s.limit(fields{"max_msgs_per_sec": 5, "msgs_burst": 10})
	var want []string
	s.await("a 429", func() bool {
		payloads := numbered(len(want) + 10)[len(want):]
		equal(s, "the error of close", do[batchResult](s, "batch", fields{"items": items(payloads...)}).CloseError, nil)
		want = append(want, payloads...)
		return slices.ContainsFunc(s.requests("/push"), hasStatus(429))
	})
	c := s.consume(nil)
	d := c.next()
	recovery := time.Now().Add(20 * time.Second)
	d.throw("downstream is down")

	s.disrupt()
	began, before := time.Now(), len(s.requests("/push"))
	push := s.begin("push", fields{"items": items("last")})
	s.await("a failed push", func() bool { return len(s.requests("/push")) > before+1 })
	s.restore()

	s.pushAcross(push, began, "last")
	want = append(want, "last")
	var handled []string
	for !slices.Contains(handled, "last") {
		d := c.next()
		if time.Now().Before(recovery) {
			d.throw("downstream is down")
			continue
		}
		// A slow restart can outlast a lease, whose messages then come twice.
		if payload := decode[string](s, string(d.Data)); !slices.Contains(handled, payload) {
			handled = append(handled, payload)
		}
		d.complete()
	}
	equal(s, "the handled messages", handled, want)
	c.stop()
	c.awaitLog("downstream is down")
	s.wantStored(s.queue, want...)
	equal(s, "dead letters", len(s.deadLetters()), 0)
}

// awaitFeedRound waits until the broker has applied all earlier changes from its change feed. No API reports that, so it watches
// the feed's statements in the database. A round has ended when the next one polls.
func (s *session) awaitFeedRound() {
	s.Helper()
	db, err := pgx.Connect(s.Context(), s.server.stack.DSN)
	if err != nil {
		s.Fatal(err)
	}
	defer db.Close(s.Context())
	const latestPoll = `SELECT coalesce(max(query_start), 'epoch') FROM pg_stat_activity
		WHERE query LIKE '%queen.written_since%' AND pid <> pg_backend_pid()`
	awaitPoll := func(after time.Time) (began time.Time) {
		s.await("a poll of the change feed", func() bool {
			if err := db.QueryRow(s.Context(), latestPoll).Scan(&began); err != nil {
				s.Fatal(err)
			}
			return began.After(after)
		})
		return began
	}
	first := awaitPoll(time.Now())
	awaitPoll(first.Add(time.Second / 2)) // polls are a second apart, and each step of one statement moves its query_start
}

func buffered(s *session) {
	ordered, jobs := s.queue, s.queue+"-jobs"
	wantBuffered := func(payload string) {
		results := s.push(payload)
		equal(s, "the result", results[0], sdkdriver.Result{TransactionID: results[0].TransactionID, Status: "buffered"})
	}
	s.push("before")
	s.queue = jobs
	do[any](s, "configure", fields{"options": fields{"unordered": true}})
	s.awaitFeedRound() // otherwise the change would expire what the next push caches of the queue
	s.push("before")
	s.disrupt()
	wantBuffered("during")

	s.queue, s.client["spool"] = ordered, true
	wantBuffered("during")

	// By default, a push to an ordered queue is retried instead.
	delete(s.client, "spool")
	began := time.Now()
	push := s.begin("push", fields{"items": items("strict")})
	s.await("a refused push", func() bool {
		return slices.ContainsFunc(s.requests("/push"), func(x exchange) bool { return x.status == 503 && strings.Contains(x.body, "strict") })
	})
	s.restore()

	s.pushAcross(push, began, "strict")
	s.wantStored(ordered, "before", "during", "strict")
	s.await("the buffered job", func() bool { return slices.Equal(s.stored(jobs), []string{"before", "during"}) })
}

func databaseOutage(s *session) {
	s.push("before")
	c := s.consume(nil)
	c.next().complete()
	s.awaitDepth(0)

	s.disrupt()
	// The first pop after the failure may still look like an empty queue.
	s.client["retryMs"] = 100
	s.await("a pop to fail", func() bool {
		err := s.begin("pop", group(nil)).wait(nil)
		return err != nil && err.Code == "degraded"
	})
	delete(s.client, "retryMs")
	late := s.consume(fields{"group": "late", "concurrency": 16})
	late.awaitLog("")
	s.restore()

	s.push("after")
	for _, each := range []*consumer{c, late} {
		s.completeUntil(each, "after")
		each.stop()
	}
}
