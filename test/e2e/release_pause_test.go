//go:build compat

package e2e

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestReleasedBrokerObeysAPause(t *testing.T) { forReleases(t, 3, releasedBrokerObeysAPause) }

func releasedBrokerObeysAPause(t *testing.T, rel release) {
	env := []string{"QUEENGATE_POSTGRES_DSN=" + pgtest.DSN(t), "QUEENGATE_POSTGRES_BROKER_POOL=8", "QUEENGATE_BROKER_TENANCY=false"}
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
	old, today := startBroker(rel.server()), startBroker(stack.Binary(t))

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
