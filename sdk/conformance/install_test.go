//go:build system

package conformance

import (
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/sdkdriver"
	"github.com/queengate/queengate/internal/testkit/zsh"
)

const (
	installGuide = "../../docs/guides/installing-sdks.md"
	testingGuide = "../../docs/guides/testing-applications.md"
)

// namedBlock is a code block whose first line is a comment with its file name.
var namedBlock = regexp.MustCompile("(?s)```\\w+\n(?://|#) ([\\w.]+)\n(.*?)```")

// fileLink is the target of a link that works only in a checkout.
var fileLink = regexp.MustCompile(`\]\((\.\./|[\w./-]+\.md\b)[^)]*\)`)

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// shellLine returns the one-line shell block that contains part. All pages must show the same one.
func shellLine(t *testing.T, part string, pages ...string) (line string) {
	t.Helper()
	block := regexp.MustCompile("```shell\n(.*" + regexp.QuoteMeta(part) + ".*\n)```")
	for _, page := range pages {
		m := block.FindStringSubmatch(readText(t, page))
		if m == nil || line != "" && m[1] != line {
			t.Fatalf("%s: the line with %q is missing, or differs from %q", page, part, line)
		}
		line = m[1]
	}
	return line
}

// TestInstallAndTestAnApplication installs the SDKs in an empty project, and runs the guide to testing there. After the first
// run, the gateway is stopped.
func TestInstallAndTestAnApplication(t *testing.T) {
	t.Parallel()
	root, err := sdkdriver.Root()
	if err != nil {
		t.Fatal(err)
	}
	server := newServer(t)
	app := project{dir: t.TempDir(), url: server.url}
	// The virtual environment takes pip, pytest and aiohttp from the system, and Go takes modules from its cache.
	const prelude = `export XDG_CACHE_HOME=$PWD/cache GOCACHE=$(go env GOCACHE)
		export PATH=$PWD/venv/bin:$PATH PIP_NO_INDEX=1 npm_config_offline=true GOPROXY=off GOSUMDB=off no_proxy='*'
		pip() { python3 -m pip "$@"; };`
	shell := func(t *testing.T, script, dsn string) {
		t.Helper()
		app.runExample(t, script, "env", "QUEENGATE_POSTGRES_DSN="+dsn, "bash", "-ec", prelude+script)
	}
	paste := func(text string) string {
		t.Helper()
		return zsh.Paste(t, app.dir, append(os.Environ(), "URL="+app.url), prelude+text)
	}
	app.run(t, "env", "PYTHON_MODULES=pip pytest", root+"/scripts/python.sh", "-m", "venv", "--system-site-packages", "--without-pip", "venv")
	if out := paste(shellLine(t, "serverSha256", testingGuide) + "mkdir bin; mv queengate bin"); !strings.Contains(out, "queengate: OK") {
		t.Errorf("the server's checksum was not verified:\n%s", out)
	}
	paste(shellLine(t, "jq -r .python", installGuide, "../../docs/guides/python.md", "../python/README.md"))
	paste("echo {} > package.json;" + shellLine(t, "jq -r .npm", installGuide, "../../docs/guides/typescript.md", "../typescript/README.md"))
	paste(shellLine(t, "install.sh", installGuide, "../../docs/guides/go-client.md"))

	for _, block := range namedBlock.FindAllStringSubmatch(readText(t, testingGuide), -1) {
		saveFile(t, app.dir, block[1], block[2])
	}
	buildQueenctl(t, app.dir+"/venv/bin") // the gateway of the tests has none beside it
	tools := root + "/sdk/typescript/node_modules"
	app.run(t, "sh", "-c", `"$0/.bin/tsc" --strict --module nodenext --skipLibCheck --typeRoots "$0/@types" --types node *.test.mts`, tools)
	t.Run("node --test downloads the server", func(t *testing.T) { shell(t, "node --test *.test.mjs # prints: pass 2", "") })
	server.stop()
	t.Run("npm ci in a clone", func(t *testing.T) {
		shell(t, `printf '%s\n' '*.tgz' node_modules venv bin cache > .gitignore
			git init -q; git add -A; git -c user.name=test -c user.email=test@example.com commit -qm app --no-gpg-sign
			git clone -q . clone; cd clone; npm ci --cache empty-cache; ls node_modules/queengate/LICENSE`, "")
	})
	t.Run("the source of queenctl is complete for every system", func(t *testing.T) {
		shell(t, `for os in linux darwin windows; do GOOS=$os go -C queengate-go-* list -buildvcs=false -deps ./cmd/queenctl; done`, "")
	})
	for _, kind := range []string{"mod", "work"} {
		t.Run("go "+kind+" vendor", func(t *testing.T) { shell(t, "kind="+kind+vendoredProject, "") })
	}
	shell(t, `npm ci --cache empty-cache
		ls node_modules/queengate/{LICENSE,dist/{cjs,src}/index.{js,d.ts}} venv/lib/*/site-packages/queengate/py.typed
		cat venv/lib/*/site-packages/queengate-*/METADATA   # prints: Requires-Dist: aiohttp
		grep Extra venv/lib/*/site-packages/queengate-*/METADATA | xargs   # prints: Provides-Extra: celery Provides-Extra: django
		python3 -c 'import importlib.metadata as m; print(m.entry_points(group="celery.result_backends"))'   # prints: queengate.celery:Backend
		python3 -c 'import queengate, sys; print({"celery", "kombu", "django"} & set(sys.modules))'   # prints: set()
		ls queengate-go-*/{LICENSE,README.md}`, "")
	for _, folder := range []string{"node_modules/queengate", "venv/lib/*/site-packages/queengate", "queengate-go-*"} {
		guide := app.run(t, "sh", "-c", "cat "+folder+"/GUIDE.md")
		if link := fileLink.FindString(guide); link != "" || !strings.Contains(guide, "](/docs/guides/") {
			t.Errorf("%s/GUIDE.md must link to pages on the gateway, and not to a file: %q", folder, link)
		}
	}

	t.Run("pytest", func(t *testing.T) { shell(t, "python3 -m pytest test_*.py # prints: 2 passed", pgtest.DSN(t)) })
	if modules := readText(t, app.dir+"/go.mod"); strings.Contains(modules, "pgx") {
		t.Errorf("the SDK alone has added the broker's modules:\n%s", modules)
	}
	t.Run("go test", func(t *testing.T) { shell(t, "sh queengate-go-*/install.sh engine; go test # prints: PASS", "") })
}

// vendoredProject installs the Go SDK in a module or workspace that vendors a library. "go list" fails like a build if the
// vendor folder is out of date.
const vendoredProject = `
	mkdir -p $kind/lib; cp -R queengate-go-* $kind; cd $kind
	go -C lib mod init example.com/lib; echo 'package lib' > lib/lib.go
	go mod init app; go mod edit -require example.com/lib@v0.0.0 -replace example.com/lib=./lib
	echo 'package app; import _ "example.com/lib"' > app.go
	[ $kind = mod ] || go work init .
	go $kind vendor
	sh queengate-go-*/install.sh   # prints: vendor' again
	go list -mod=vendor -deps .    # prints: example.com/lib
	echo 'import _ "github.com/queengate/queengate/client"' >> app.go
	go $kind vendor
	go list -mod=vendor -deps .    # prints: queengate/wire`

// An install from git reads the package.json at the root instead of the SDK's own.
func TestInstallManifestsAgree(t *testing.T) {
	t.Parallel()
	type manifest struct {
		Name, Version, Main, Types                                    string
		Exports, Dependencies, PeerDependencies, PeerDependenciesMeta fields
		DevDependencies                                               struct{ TypeScript string }
	}
	read := func(path string) (m manifest) {
		if err := json.Unmarshal([]byte(strings.ReplaceAll(readText(t, path), "./sdk/packaging/npm/", "./")), &m); err != nil {
			t.Fatal(err)
		}
		return m
	}
	sdk := read("../typescript/package.json")
	if diff := cmp.Diff(sdk, read("../../package.json")); diff != "" {
		t.Errorf("package.json (-SDK +root):\n%s", diff)
	}
	for path, field := range map[string]string{
		"../python/pyproject.toml":               "version = ",
		"../python/queengate/_version.py":        "__version__ = ",
		"../../deploy/helm/queengate/Chart.yaml": "appVersion: ",
	} {
		if want := field + `"` + sdk.Version + `"`; !strings.Contains(readText(t, path), want) {
			t.Errorf("%s lacks %s", path, want)
		}
	}
	if want := "version = '" + sdk.Version + "'"; !strings.Contains(readText(t, "../typescript/src/version.ts"), want) {
		t.Errorf("the TypeScript SDK's version.ts lacks %s", want)
	}
}
