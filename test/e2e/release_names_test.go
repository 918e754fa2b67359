//go:build compat || smoke

package e2e

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/changelog"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// publicNames lists, by kind, the names that a release shows to its users: in its manual, its OpenAPI documents and its help.
func publicNames(t *testing.T, binary, source string) map[string][]string {
	names := map[string][]string{}
	add := func(kind, pattern, text string) {
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
			names[kind] = append(names[kind], match[1])
		}
		if len(names[kind]) == 0 {
			t.Errorf("found no %s in %s", kind, source)
		}
	}
	page := func(name string) string {
		text, err := os.ReadFile(source + "/docs/" + name)
		noError(t, err)
		return string(text)
	}
	add("setting", "(?m)^\\| `([a-z_.]+)`", page("reference/config.md"))
	add("variable", "`([A-Z][A-Z_0-9]+)`", page("reference/config.md"))
	add("metric", "`(queengate_\\w+)", page("reference/metrics.md"))
	add("tenant metric", "`(queengate_\\w+)", page("guides/tenant-metrics.md"))
	for _, command := range []string{"up", "gateway", "broker", "migrate", "bootstrap", "operator-token"} {
		add("flag of "+command, `(?m)^ +(--?[a-z-]+)`, commandOutput(t, binary, command, "--help"))
	}

	s := startRelease(t, binary, testkit.ScratchDir(t))
	c := s.newCluster(t, `{}`)
	c.push(t, items("q", "p", "a", 1))
	c.pop(t, "q", "autoAck=true")
	scrape := plainRequest(t, "GET", s.proc.Credentials.OpsURL+"/metrics", "", "")
	add("metric of Queen", `# TYPE (queen_\w+)`, string(scrape.body))
	for kind, url := range map[string]string{"gateway route": s.proc.Credentials.GatewayURL, "broker route": s.proc.Credentials.BrokerURL} {
		document := decode[struct{ Paths map[string]m }](t, plainRequest(t, "GET", url+"/openapi.json", "", "").body)
		var routes []string
		for path, methods := range document.Paths {
			for method := range methods {
				routes = append(routes, strings.ToUpper(method)+" "+path)
			}
		}
		add(kind, `(.+)`, strings.Join(routes, "\n"))
	}
	return names
}

func TestReleasedNamesStillExist(t *testing.T) {
	rel := lastRelease(t)
	changes, err := os.ReadFile("../../CHANGELOG.md")
	noError(t, err)
	today := publicNames(t, stack.Binary(t), "../..")
	for kind, names := range publicNames(t, rel.server(), string(rel)) {
		for _, name := range names {
			if !slices.Contains(today[kind], name) && !changelog.Announces(string(changes), name) {
				t.Errorf("the %s %s is gone: %s", kind, name, changelog.Rule)
			}
		}
	}
}
