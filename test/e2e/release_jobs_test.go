//go:build compat

package e2e

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// Four workers complete their jobs and ask for more. Each changes its broker after every third request.
func TestReleasedAndCurrentBrokersShareJobs(t *testing.T) {
	rel := lastRelease(t)
	const jobs = 2000
	old, today := brokersSideBySide(t, rel)
	old("POST", "/configure", `{"queue":"q","options":{"unordered":true,"leaseTime":600}}`).shows(t, 200)
	for range jobs / 100 {
		old("POST", "/push", `{"items":[`+strings.Repeat(`,{"queue":"q","payload":1}`, 100)[1:]+`]}`).shows(t, 201)
	}
	var delivered sync.Map
	var workers sync.WaitGroup
	for worker := range 4 {
		got := today("GET", "/pop/queue/q?leases=8&wait=true", "")
		workers.Go(func() {
			for request := 3 * worker; got.status == 200; request++ {
				var acks []m
				for _, job := range decode[apitest.Popped](t, got.body).Messages {
					if _, twice := delivered.LoadOrStore(job.Offset, true); twice || job.DeliveryAttempt != 1 {
						t.Errorf("delivered again: %+v", job)
					}
					acks = append(acks, ackOf(job, "completed"))
				}
				body, err := json.Marshal(m{"acknowledgments": acks})
				if err != nil || acks == nil {
					return
				}
				broker := today
				if request/3%2 == 1 {
					broker = old
				}
				if got = broker("POST", "/ack/batch?next=true&queue=q&leases=8", string(body)); strings.Count(string(got.body), `"leaseReleased":true`) != len(acks) {
					t.Errorf("ack of %d jobs: %s", len(acks), got.body)
				}
			}
		})
	}
	workers.Wait()
	old("GET", "/resources/queues/q/depth", "").shows(t, 200, `"partition":"Default","pending":0`)
	for offset := range int64(jobs) {
		if _, ok := delivered.Load(offset); !ok {
			t.Fatalf("job %d was not delivered", offset)
		}
	}
}

func TestReleasedBrokerSettlesJobsLeasedInAPush(t *testing.T) {
	rel := lastRelease(t)
	const pop = "/pop/queue/q?wait=true&timeout=50000"
	db := pgtest.New(t)
	old, today := brokersOn(t, rel, db.Config().ConnString())
	old("POST", "/configure", `{"queue":"q","options":{"unordered":true,"leaseTime":600}}`).shows(t, 200)
	settle := func(broker func(method, path, body string) reply, job apitest.Message, status string) {
		broker("POST", "/ack", fmt.Sprintf(`{"transactionId":%q,"partitionId":%q,"leaseId":%q,"status":%q}`,
			job.TransactionID, job.PartitionID, job.LeaseID, status)).shows(t, 200, `"leaseReleased":true`)
	}
	// handOver tries until a poll has parked before the push.
	handOver := func() (job apitest.Message) {
		testkit.Eventually(t, testkit.Patience, "a job is leased in its push", func() (together bool) {
			got := make(chan reply, 1)
			go func() { got <- today("GET", pop, "") }()
			time.Sleep(50 * time.Millisecond)
			today("POST", "/push", `{"items":[{"queue":"q","payload":1}]}`).shows(t, 201)
			job = decode[apitest.Popped](t, (<-got).body).Messages[0]
			if err := db.QueryRow(t.Context(), `SELECT s.xmin = g.xmin FROM queen.log_spans s, queen.log_segments g
				WHERE s.last_offset = $1 AND g.base_offset = $1`, job.Offset).Scan(&together); err != nil {
				t.Fatal(err)
			}
			if !together {
				settle(old, job, "completed")
			}
			return together
		})
		return job
	}
	redelivered := func(job apitest.Message) apitest.Message {
		again := decode[apitest.Popped](t, old("GET", pop, "").body).Messages[0]
		if again.ID != job.ID || again.DeliveryAttempt != 2 {
			t.Fatalf("got %+v, want the second attempt of %+v", again, job)
		}
		return again
	}

	completed, failed, abandoned := handOver(), handOver(), handOver()
	old("GET", "/pop/queue/q", "").shows(t, 204)
	old("POST", "/lease/"+completed.LeaseID+"/extend", `{"seconds":900}`).shows(t, 200, `"success":true`)
	settle(old, completed, "completed")
	settle(old, failed, "failed")
	settle(today, redelivered(failed), "completed")
	if _, err := db.Exec(t.Context(), "UPDATE queen.log_spans SET due = now(); UPDATE queen.log_consumers SET next_expiry = now()"); err != nil {
		t.Fatal(err)
	}
	settle(old, redelivered(abandoned), "completed")
	settle(today, handOver(), "completed")
	old("GET", "/resources/queues/q/depth", "").shows(t, 200, `"partition":"Default","pending":0`)
}

func TestReleasedBrokersKeepAReplayToItsGroup(t *testing.T) {
	old, today := brokersSideBySide(t, lastRelease(t))
	const pop = "/pop/queue/q?subscriptionMode=all&wait=true&consumerGroup="
	today("POST", "/push", `{"items":[{"queue":"q","transactionId":"order","payload":1}]}`).shows(t, 201)
	old("GET", pop+"billing&autoAck=true", "").shows(t, 200, `"data":1`)
	m := decode[apitest.Popped](t, old("GET", pop+"shipping", "").body).Messages[0]
	old("POST", "/ack", fmt.Sprintf(`{"transactionId":"order","partitionId":%q,"leaseId":%q,"consumerGroup":"shipping","status":"dlq"}`,
		m.PartitionID, m.LeaseID)).shows(t, 200, `"dlq":true`)
	old("POST", "/messages/"+m.PartitionID+"/order/retry", "").shows(t, 200, `"moved"`)
	today("POST", "/push", `{"items":[{"queue":"q","payload":2}]}`).shows(t, 201)
	old("GET", pop+"billing&batch=1", "").shows(t, 200, `"data":2`)
	old("GET", pop+"shipping&batch=1", "").shows(t, 200, `"data":1`)
}

func TestReleasedBrokersServeReusedIDs(t *testing.T) {
	rel := lastRelease(t)
	const push = `{"items":[{"queue":"q","transactionId":"x","payload":1,"dedupUntil":"finished"}]}`
	const pop = "/pop/queue/q?wait=true&autoAck=true"
	old, today := brokersSideBySide(t, rel)
	today("POST", "/push", push).shows(t, 201, `"queued"`)
	old("GET", pop, "").shows(t, 200, `"data":1`)
	today("POST", "/push", push).shows(t, 201, `"queued"`)
	old("GET", pop, "").shows(t, 200, `"data":1`)

	old("POST", "/timers", `[{"op":"push","queue":"q","txn":"x","payload":"Mg==","delayMs":0}]`).shows(t, 200, `"duplicate"`)
	const replacement = `[{"op":"push","queue":"q","txn":"x","payload":"Mw==","delayMs":3600000,"replace":true}]`
	today("POST", "/timers", replacement).shows(t, 200, `"scheduled"`)
	old("POST", "/queues/q/jobs/retry", `{"transactionId":"x"}`).shows(t, 200, `"retried":true`) // wakes its firing loop
	old("GET", pop, "").shows(t, 200, `"data":3`)
}
