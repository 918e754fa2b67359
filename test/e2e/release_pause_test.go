//go:build compat

package e2e

import (
	"fmt"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// brokersSideBySide starts a released broker and a current one on one database.
func brokersSideBySide(t *testing.T, rel release) (old, today func(method, path, body string) reply) {
	return brokersOn(t, rel, pgtest.DSN(t))
}

func brokersOn(t *testing.T, rel release, dsn string) (old, today func(method, path, body string) reply) {
	env := []string{"QUEENGATE_POSTGRES_DSN=" + dsn, "QUEENGATE_POSTGRES_BROKER_POOL=8", "QUEENGATE_BROKER_TENANCY=false"}
	commandOutput(t, "env", env[0], stack.Binary(t), "migrate", "--set", "broker")
	startBroker := func(binary string) func(method, path, body string) reply {
		addr := testkit.FreeAddr(t)
		p := &stack.Server{Binary: binary, Command: "broker", Ops: testkit.FreeAddr(t), Env: env, Args: []string{"--broker", addr}}
		stack.StartServers(t, p)
		t.Cleanup(p.Kill)
		return func(method, path, body string) reply {
			return plainRequest(t, method, "http://"+addr+"/api/v1"+path, "", body)
		}
	}
	return startBroker(rel.server()), startBroker(stack.Binary(t))
}

func TestReleasedBrokerObeysAPause(t *testing.T) {
	rel := lastRelease(t)
	old, today := brokersSideBySide(t, rel)
	const pop = "/pop/queue/q?consumerGroup=g&subscriptionMode=all&wait=true&timeout="
	old("POST", "/push", `{"items":[{"queue":"q","payload":"first"}]}`).shows(t, 201)
	old("GET", pop+"50000&autoAck=true", "").shows(t, 200, "first")
	today("POST", "/consumer-groups/g/queues/q/pause", "").shows(t, 200)
	for _, query := range []string{"200", "200&autoAck=true"} {
		old("POST", "/push", `{"items":[{"queue":"q","payload":"second"}]}`).shows(t, 201)
		old("GET", pop+query, "").shows(t, 204)
	}
	today("POST", "/consumer-groups/g/queues/q/resume", "").shows(t, 200)
	old("GET", pop+"50000&batch=1", "").shows(t, 200, "second", `"deliveryAttempt":1`)
}

func TestReleasedBrokerObeysJobActions(t *testing.T) {
	rel := lastRelease(t)
	old, today := brokersSideBySide(t, rel)
	const pop = "/pop/queue/q?wait=true&timeout="
	old("POST", "/configure", `{"queue":"q","options":{"unordered":true,"retryBackoffMs":3600000}}`).shows(t, 200)
	old("POST", "/push", `{"items":[{"queue":"q","payload":"first"},{"queue":"q","payload":"second"},{"queue":"q","payload":"third"}]}`).shows(t, 201)
	today("POST", "/queues/q/jobs/cancel", `{"offset":1,"consumerGroup":"__QUEUE_MODE__"}`).shows(t, 200)
	first := decode[apitest.Popped](t, old("GET", pop+"50000", "").body).Messages[0]
	old("POST", "/ack", fmt.Sprintf(`{"transactionId":%q,"partitionId":%q,"status":"failed"}`, first.TransactionID, first.PartitionID)).shows(t, 200, `"success":true`)
	old("GET", pop+"50000&autoAck=true", "").shows(t, 200, "third")
	old("GET", pop+"200", "").shows(t, 204)
	today("POST", "/queues/q/jobs/retry-all", "").shows(t, 200, `"retried":1`)
	old("GET", pop+"50000", "").shows(t, 200, "first", `"deliveryAttempt":2`)
}

func TestReleasedBrokerObeysAHold(t *testing.T) {
	rel := lastRelease(t)
	old, today := brokersSideBySide(t, rel)
	const pop = "/pop/queue/q?wait=true&timeout="
	today("POST", "/configure", `{"queue":"q","options":{"unordered":true,"rateLimit":"1/100ms"}}`).shows(t, 200)
	old("POST", "/configure", `{"queue":"q","options":{"retryLimit":1}}`).shows(t, 200, "1/100ms")
	old("POST", "/push", `{"items":[{"queue":"q","payload":1},{"queue":"q","payload":2},{"queue":"q","payload":3}]}`).shows(t, 201)
	for i, broker := range []func(method, path, body string) reply{old, today} {
		job := decode[apitest.Popped](t, old("GET", pop+"50000", "").body).Messages[0]
		broker("POST", "/ack", fmt.Sprintf(`{"transactionId":%q,"partitionId":%q,"status":"failed","delayMs":3600000,"holdPartition":%t}`,
			job.TransactionID, job.PartitionID, i == 1)).shows(t, 200, `"success":true`)
	}
	old("GET", pop+"500", "").shows(t, 204)
	old("POST", "/queues/q/jobs/retry-all", "").shows(t, 200, `"retried":2`)
	old("GET", pop+"50000", "").shows(t, 200, `"deliveryAttempt":2`)
	old("GET", pop+"50000", "").shows(t, 200, `"data":3`) // retries and new jobs take turns
	today("GET", pop+"50000", "").shows(t, 200, `"failures":1,"lastAttempt":true`)
	old("DELETE", "/queues/q/clear", "").shows(t, 200, `"deletedMessages":3`)
}
