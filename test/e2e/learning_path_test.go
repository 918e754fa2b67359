//go:build system || smoke

package e2e

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	numberedItem = regexp.MustCompile(`(?m)^\d+\. .*`)
	guideLink    = regexp.MustCompile(`\]\(([\w-]+\.md)\)`)
	// pathExample is an sh block, or a Python program with its file name.
	pathExample = regexp.MustCompile("(?s)```(?:sh\n|python\n# (\\w+\\.py)\n)(.*?)```")
)

// TestLearningPath runs the dashboard's Getting started and then the numbered pages of the tenants' index, as a newcomer does:
// in order, on one cluster with the plan free. Of the three languages, it takes the one that needs no build.
func TestLearningPath(t *testing.T) {
	t.Parallel()
	var script strings.Builder
	for _, item := range numberedItem.FindAllString(readPage(t, "guides/README.md"), -1) {
		for _, link := range guideLink.FindAllStringSubmatch(item, -1) {
			for _, example := range pathExample.FindAllStringSubmatch(readPage(t, "guides/"+link[1]), -1) {
				switch file, source := example[1], example[2]; file {
				case "":
					script.WriteString(source)
				case "app.py": // it runs until it is stopped; see TestPython
				default:
					script.WriteString("\"$REPO/scripts/python.sh\" - <<'EOF'\n" + source + "EOF\n")
				}
			}
		}
	}
	if script.Len() == 0 {
		t.Fatal("the index has no learning path with examples")
	}
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	newcomer := func(t *testing.T, s *system, script string) (string, []string) {
		t.Helper()
		s.asOperator(t).want(200, "PATCH /clusters/"+s.proc.Credentials.Cluster, m{"plan": "free", "overrides": m{}})
		return tenantReader(t, s, gettingStarted(t, s.proc.Credentials.GatewayURL)+script)
	}
	runGuide(t, runInBash, newcomer, script.String(), pathWithQueenctl(t), "REPO="+root, "PYTHONPATH="+root+"/sdk/python")
}

// gettingStarted returns the curl commands that the dashboard shows at an address.
func gettingStarted(t *testing.T, url string) string {
	t.Helper()
	const program = `globalThis.location = { origin: process.argv[1] };
		const stdin = { contents: "export * from './pages/cluster/snippets'", resolveDir: 'src' };
		const stubs = { name: 'stubs', setup: (b) => b.onLoad({ filter: /api.session\.ts$/ }, () => ({ contents: 'export const standalone = false' })) };
		const { outputFiles } = await (await import('esbuild')).build({ stdin, bundle: true, format: 'esm', write: false, plugins: [stubs] });
		const { push, consume } = (await import('data:text/javascript,' + encodeURIComponent(outputFiles[0].text))).snippets('curl');
		console.log(push.code + '\n' + consume.code);`
	node := exec.CommandContext(t.Context(), "node", "--input-type=module", "-e", program, url)
	node.Dir, node.Stderr = "../../dashboard/web", t.Output()
	commands, err := node.Output()
	if err != nil {
		t.Fatal(err)
	}
	return string(commands) + `# prints: "data":{"hello":"world"}` + "\n"
}
