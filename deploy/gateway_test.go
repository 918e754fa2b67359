package deploy

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func (p pod) env() map[string]string {
	env := map[string]string{}
	for _, v := range p.Spec.Containers[0].Env {
		env[v.Name] = v.Value
	}
	return env
}

func TestTheNotesNameTheSchemeThatGatewaysAccept(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		"":                          "http://cell-gateway.default.svc",
		"secrets: {tls: {name: t}}": "https://NAME-IN-THE-CERTIFICATE",
		"{acme: {email: ops@example.com}, gateway: {hosts: [mq.example.com]}}": "https://mq.example.com",
	} {
		if notes := renderNotes(t, values); !strings.Contains(notes, "\n\nClients use "+want+" ") {
			t.Errorf("%q: want %s in:\n%s", values, want, notes)
		}
	}
}

func chartGateway(t *testing.T, values string) pod {
	t.Helper()
	return workloads(t, rendered(t, values))["StatefulSet cell-gateway"]
}

func TestChartRunsOneGatewayByDefaultWithoutRedis(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]struct {
		replicas  int
		fleetSize string
	}{
		"":                            {1, "1"},
		"secrets: {redis: {name: r}}": {2, "2"},
		"{secrets: {redis: {name: r}}, gateway: {replicas: 5}}":                             {5, "5"},
		"gateway: {env: {QUEENGATE_REDIS_URL: 'redis://r', QUEENGATE_QUOTA_FLEET_SIZE: 9}}": {2, "9"},
		"gateway: {replicas: 3}": {3, "3"},
	} {
		replicas := at[int](rendered(t, values)["StatefulSet cell-gateway"], "spec", "replicas")
		fleetSize := chartGateway(t, values).env()["QUEENGATE_QUOTA_FLEET_SIZE"]
		if replicas != want.replicas || fleetSize != want.fleetSize {
			t.Errorf("%q: %d replicas, fleet size %s; want %+v", values, replicas, fleetSize, want)
		}
	}
}

func TestChartWritesNumbersAsDigits(t *testing.T) {
	t.Parallel()
	const env = "{env: {LARGE: 8589934592, SHARE: 0.25, ZERO: 0, FLAG: false}}"
	for name, p := range workloads(t, rendered(t, "{broker: "+env+", gateway: "+env+", migration: "+env+"}")) {
		for variable, want := range map[string]string{"LARGE": "8589934592", "SHARE": "0.25", "ZERO": "0", "FLAG": "false"} {
			if got := p.env()[variable]; got != want {
				t.Errorf("%s: %s = %q, want %s", name, variable, got, want)
			}
		}
	}
}

func TestEnvValuesOverrideEveryVariableOfTheChart(t *testing.T) {
	t.Parallel()
	for name, p := range workloads(t, rendered(t, everything)) {
		own := map[string]any{}
		for variable := range p.env() {
			own[variable] = 0 // a merge must not take it for "unset"
		}
		component := strings.TrimPrefix(strings.Fields(name)[1], "cell-")
		values, err := json.Marshal(map[string]any{component: map[string]any{"env": own}})
		if err != nil {
			t.Fatal(err)
		}
		got := workloads(t, rendered(t, everything+"\n---\n"+string(values)))[name].Spec.Containers[0].Env
		if len(got) != len(own) || slices.ContainsFunc(got, func(v struct{ Name, Value string }) bool { return v.Value != "0" }) {
			t.Errorf("%s: got %v, want each of %d variables once, with the value 0", name, got, len(own))
		}
	}
}

func TestGatewaysKeepUnsavedUsageUnlessToldOtherwise(t *testing.T) {
	t.Parallel()
	claims := at[[]any](rendered(t, "")["StatefulSet cell-gateway"], "spec", "volumeClaimTemplates")
	if len(claims) != 1 || at[string](claims[0], "metadata", "name") != "data" {
		t.Errorf("got the claims %v, want one for the data folder", claims)
	}
	objects := rendered(t, "gateway: {persistence: {enabled: false}}")
	p, ok := workloads(t, objects)["Deployment cell-gateway"]
	if !ok || objects["StatefulSet cell-gateway"] != nil {
		t.Fatalf("got %v, want a Deployment", slices.Collect(maps.Keys(objects)))
	}
	checkMounts(t, "gateway", objects["Deployment cell-gateway"], p, p.env())
}

func TestAFurtherCellHasOnlyBrokers(t *testing.T) {
	t.Parallel()
	const values = "{cell: b, gateway: {replicas: 0}, podMonitor: {enabled: true}}"
	objects := rendered(t, values)
	for name := range objects {
		if strings.Contains(name, "gateway") {
			t.Errorf("it has %s", name)
		}
	}
	if args := workloads(t, objects)["Job cell-migration"].Spec.Containers[0].Args; !slices.Equal(args, []string{"migrate", "--set=broker"}) {
		t.Errorf("the migration runs %v", args)
	}
	peers := at[[]any](at[[]any](objects["NetworkPolicy cell-broker"], "spec", "ingress")[0], "from")
	want := map[string]any{"app.kubernetes.io/name": "queengate", "app.kubernetes.io/component": "gateway"}
	if got := at[map[string]any](peers[0], "podSelector", "matchLabels"); !maps.Equal(got, want) {
		t.Errorf("brokers admit %v, want the gateways of any release", got)
	}
	if notes := renderNotes(t, values); !strings.Contains(notes, "queenctl cells create b --brokers http://cell-broker-0.") {
		t.Errorf("the notes do not register the cell:\n%s", notes)
	}
}

func TestEveryPodTrustsThePrivateDatabaseCA(t *testing.T) {
	t.Parallel()
	for name, p := range workloads(t, rendered(t, everything)) {
		if p.env()["PGSSLROOTCERT"] == "" { // checkMounts checks that the file is mounted
			t.Errorf("%s has no PGSSLROOTCERT", name)
		}
	}
}

func TestACMEAloneOpensTheHTTPSPort(t *testing.T) {
	t.Parallel()
	const values = "{acme: {email: ops@example.com}, gateway: {hosts: [mq.example.com]}}"
	p, objects := chartGateway(t, values), rendered(t, values)
	checkEnvironment(t, "gateway", p.env())
	checkPorts(t, "gateway", p.Spec.Containers[0], p.env())
	served := at[[]any](objects["Service cell-gateway"], "spec", "ports")
	allowed := at[[]any](at[[]any](objects["NetworkPolicy cell-gateway"], "spec", "ingress")[0], "ports")
	if len(served) != 2 || len(allowed) != 2 {
		t.Errorf("the service has ports %v and the policy allows %v, want HTTP and HTTPS", served, allowed)
	}
	if got := p.env()["QUEENGATE_ACME_HOSTS"]; got != "mq.example.com" {
		t.Errorf("certificates are ordered for %q", got)
	}
}

func TestOperatorTokenWorksWithAGatewaysSettings(t *testing.T) {
	t.Parallel()
	key := filepath.Join(samples(t), "QUEENGATE_GATEWAY_CELL_KEY_FILE")
	out, err := run([]string{"QUEENGATE_DATA=" + t.TempDir(), "QUEENGATE_GATEWAY_CELL_KEY_FILE=" + key}, "operator-token")
	if err != nil || !strings.HasPrefix(out, "Authorization: Bearer ") {
		t.Errorf("got %q, %v", out, err)
	}
}

func TestComposeGatewaysWithHTTPS(t *testing.T) {
	t.Parallel()
	text := os.Expand(read(t, "compose/compose.https.yaml"), func(reference string) string {
		name, _, _ := strings.Cut(reference, ":")
		return map[string]string{"DOMAIN": "mq.example.com", "ACME_EMAIL": "ops@example.com"}[name]
	})
	overlay, gateways := decode[composeFile](t, "compose.https.yaml", text)[0], compose(t).Services
	maps.DeleteFunc(gateways, func(_ string, s service) bool { return !s.ours() || s.words()[0] != "gateway" })
	kafka := decode[composeFile](t, "compose.kafka.yaml", read(t, "compose/compose.kafka.yaml"))[0]
	for name, s := range gateways {
		maps.Copy(s.Environment, overlay.Services[name].Environment)
		maps.Copy(s.Environment, kafka.Services[name].Environment)
		checkEnvironment(t, "gateway", s.Environment)
		if s.Environment["QUEENGATE_ACME_EMAIL"] == "" || s.Environment["QUEENGATE_QUOTA_FLEET_SIZE"] != strconv.Itoa(len(gateways)) {
			t.Errorf("%s lacks ACME or a fleet size of %d: %v", name, len(gateways), s.Environment)
		}
	}
}
