package e2e

import (
	"encoding/json"
	"net/url"
	"os"
	"regexp"
	"testing"

	"go.yaml.in/yaml/v3"
)

// The request is that of KEDA's metrics-api scaler: a GET with the token as a bearer, which must give 200 and a JSON number.
func TestTheGuidesScaledObjectReadsTheRunnableJobs(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/guides/workers.md")
	noError(t, err)
	var scaled struct {
		Spec struct {
			Triggers []struct{ Metadata map[string]string }
		}
	}
	noError(t, yaml.Unmarshal(regexp.MustCompile("(?s)kind: ScaledObject\n[^`]*").Find(page), &scaled))
	if len(scaled.Spec.Triggers) != 1 || scaled.Spec.Triggers[0].Metadata["authMode"] != "bearer" {
		t.Fatalf("want one trigger with a bearer token: %+v", scaled)
	}
	trigger := scaled.Spec.Triggers[0].Metadata
	address, err := url.Parse(trigger["url"])
	noError(t, err)

	c := shared(t).newCluster(t, "")
	wantValue := func(want float64) {
		t.Helper()
		response := c.call(t, "GET", address.RequestURI(), nil, key(c.read))
		response.shows(t, 200)
		var members map[string]any
		noError(t, json.Unmarshal(response.body, &members))
		if got := members[trigger["valueLocation"]]; got != want {
			t.Errorf("the value is %v, want %v: %s", got, want, response.body)
		}
	}
	c.call(t, "POST", "/api/v1/configure", m{"queue": "mail", "options": m{"unordered": true}}, key(c.admin)).shows(t, 200)
	wantValue(0)
	c.push(t, items("mail", "p", "m", 20))
	wantValue(20)
	c.pop(t, "mail", "wait=true&subscriptionMode=all&consumerGroup=senders")
	wantValue(20)
	c.call(t, "POST", "/api/v1/consumer-groups/senders/queues/mail/pause", nil, key(c.admin)).shows(t, 200)
	wantValue(0)
}
