//go:build system

package conformance

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// typeScriptBlock is a ts block of a page. One that starts with a file name in a comment is that file.
var typeScriptBlock = regexp.MustCompile("(?s)```ts\n(?:// (\\w+\\.ts)\n)?(.*?)```")

// addExamples adds a page's ts blocks to files. Blocks without a file name are joined into the file rest.
func addExamples(t *testing.T, files map[string]string, page, rest string) {
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range typeScriptBlock.FindAllStringSubmatch(string(text), -1) {
		if block[1] == "" {
			block[1] = rest
		}
		files[block[1]] += block[2]
	}
}

func installTypeScriptSDK(t *testing.T, root string, app project) {
	tarball := project{dir: filepath.Join(root, "sdk/typescript")}.run(t, "npm", "pack", "--silent", "--pack-destination", app.dir)
	app.run(t, "npm", "install", "--offline", "--no-audit", "--no-fund", "./"+strings.TrimSpace(tarball))
}

func TestTypeScript(t *testing.T) {
	// Not parallel, because its subtests are: see stack.ReserveCore.
	server := newServer(t)
	root, err := sdkdriver.Root()
	if err != nil {
		t.Fatal(err)
	}
	source := project{filepath.Join(root, "sdk/typescript"), server.url, server.key}

	t.Run("own tests", func(t *testing.T) {
		source.run(t, "node", "--test", "dist/test/sdk.test.js", "dist/test/sharing.test.js", "dist/test/wire.test.js",
			"dist/test/transport.test.js", "dist/test/imports.test.js", "dist/test/codec.test.js", "dist/test/token.test.js",
			"dist/test/prefetch.test.js", "dist/test/test-message.test.js")
	})

	for _, library := range []string{"sinon", "node"} {
		for _, loaded := range []string{"before", "during"} {
			t.Run("loaded "+loaded+" the fake timers of "+library, func(t *testing.T) {
				t.Parallel()
				source.run(t, "node", "../conformance/testdata/frameworks/fake-timers.mjs", library, loaded)
			})
		}
	}

	// The examples are compiled against the packed file, outside the checkout.
	app := project{t.TempDir(), server.url, server.key}
	files := map[string]string{"package.json": `{"type": "module"}`}
	files["types.ts"] = strings.Replace(readText(t, "../typescript/test/types.ts"), "../src/index.js", "queengate", 1)
	addExamples(t, files, "../typescript/README.md", "readme.ts")
	addExamples(t, files, "../../docs/guides/typescript.md", "rest.ts")
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(app.dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	installTypeScriptSDK(t, root, app)
	if _, err := os.Stat(filepath.Join(app.dir, "node_modules/queengate/LICENSE")); err != nil {
		t.Error(err)
	}
	app.run(t, source.dir+"/node_modules/.bin/tsc", "--strict", "--module", "nodenext", "--rewriteRelativeImportExtensions", "--skipLibCheck",
		"--typeRoots", source.dir+"/node_modules/@types", "--types", "node", "readme.ts", "app.ts", "types.ts")

	// With two copies of the package, a consumer would not recognise the other's Reject.
	t.Run("require and import", func(t *testing.T) {
		app.runExample(t, "// prints: true", "node", "--input-type=commonjs", "-e",
			`import('queengate').then(({ Reject }) => console.log(Reject === require('queengate').Reject))`)
	})

	runtimes := map[string]func(name string) []string{
		"node": func(name string) []string { return []string{"node", name + ".js"} },
		"bun": func(name string) []string {
			return []string{filepath.Join(root, sdkdriver.Runtimes, "bun"), name + ".ts"}
		},
		"deno": func(name string) []string {
			return []string{filepath.Join(root, sdkdriver.Runtimes, "deno"), "run", "-NE", name + ".ts"}
		},
	}
	for runtime, command := range runtimes {
		t.Run("README on "+runtime, func(t *testing.T) {
			app.key = server.newKey(t, fields{})
			app.runExample(t, files["readme.ts"], command("readme")...)
		})
	}
	t.Run("application", func(t *testing.T) { checkApplication(t, server, app.dir, "node", "app.js") })
}
