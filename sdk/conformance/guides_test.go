//go:build system

package conformance

import (
	"fmt"
	"go/format"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

var (
	codeBlock = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```\n")
	// programName is the first line of a whole program.
	programName = regexp.MustCompile(`^(?://|#) (\w+\.(?:ts|py|go))\n`)

	// groupLanguages are the languages of a group of programs, in the order that the site shows them.
	groupLanguages = []string{"ts", "python", "go"}
	// languageGuides have programs in one language only.
	languageGuides = []string{"typescript", "python", "go-client"}
	// guidesWithOwnTests have programs that depend on each other or on other servers; see TestInstallAndTestAnApplication,
	// TestDjango, TestTracing and TestTokenGuideWithKeycloak.
	guidesWithOwnTests = []string{"celery", "django", "testing-applications", "job-tracing", "company-tokens"}
)

// program is a code block of a guide. It has a file name if it is a whole program.
type program struct {
	page, language, file, source string
}

// id identifies the program among those of all guides, and is valid as a file or Go package name.
func (p program) id() string {
	return strings.NewReplacer("-", "_", ".", "_").Replace(p.page + "_" + p.file)
}

// TestGuidePrograms runs each SDK program of the guides as a new tenant on the smallest plan, and checks its "prints:" comments.
func TestGuidePrograms(t *testing.T) {
	pythonPackages := testkit.Installed(t, "../../bin/frameworks")
	nodePackages := testkit.Installed(t, "testdata/frameworks/node_modules")
	// Not parallel, because its subtests are: see stack.ReserveCore.
	root, err := sdkdriver.Root()
	if err != nil {
		t.Fatal(err)
	}
	programs := guidePrograms(t)
	build := project{dir: t.TempDir()}
	savePrograms(t, build.dir, programs)
	build.run(t, "sh", "-ec", `echo '{"type": "module"}' > package.json
		mkdir node_modules
		ln -s "$0/sdk/typescript" node_modules/queengate
		ln -s "$1/pg" "$1/@types" node_modules
		"$0/sdk/typescript/node_modules/.bin/tsc" --strict --module nodenext --skipLibCheck --types node *.ts
		go mod init guides
		go work init . "$0"
		go build -ldflags=-s -o run`, root, nodePackages)
	python := strings.TrimSpace(build.run(t, root+"/scripts/python.sh", "-c", "import sys; print(sys.executable)"))

	server := newServer(t)
	for _, p := range programs {
		t.Run(p.page+"/"+p.file, func(t *testing.T) {
			t.Parallel()
			command := []string{"env", "PYTHONPATH=" + root + "/sdk/python:" + pythonPackages}
			if strings.Contains(p.source, "DATABASE_URL") {
				command = append(command, "DATABASE_URL="+applicationDatabase(t))
			}
			command = append(command, map[string][]string{
				"ts": {"node", p.id() + ".js"}, "python": {python, p.id() + ".py"}, "go": {"./run", p.id()},
			}[p.language]...)
			var tenant struct {
				Key string `json:"api_key"`
			}
			server.admin(t, "/bootstrap", fields{"tenant_slug": fmt.Sprint("guide-", serial.Add(1)), "plan": "free", "cell": "local"}, &tenant)
			project{build.dir, server.url, tenant.Key}.runExample(t, p.source, command...)
		})
	}
}

// guidePrograms returns the programs to run. Outside the guides of one language, each must belong to a complete group.
func guidePrograms(t *testing.T) (programs []program) {
	paths, err := filepath.Glob("../../docs/guides/*.md")
	if err != nil {
		t.Fatal(err)
	}
	reference, err := filepath.Glob("../../docs/reference/*.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range slices.Concat(paths, reference) {
		page := strings.TrimSuffix(filepath.Base(path), ".md")
		if slices.Contains(guidesWithOwnTests, page) {
			continue
		}
		for _, group := range adjacentBlocks(page, readText(t, path)) {
			if !slices.ContainsFunc(group, func(p program) bool { return p.file != "" }) {
				continue // excerpts, such as the settings of a Kafka client
			}
			complete := slices.EqualFunc(group, groupLanguages, func(p program, language string) bool { return p.language == language })
			if !complete && !slices.Contains(languageGuides, page) {
				t.Errorf("%s: the group of %s must have one program in each of %v, in this order", page, group[0].file, groupLanguages)
			}
			for _, p := range group {
				switch {
				case slices.Contains(languageGuides, page) && strings.HasPrefix(p.file, "app."): // see checkApplication
				case p.file == "" || !printsComment.MatchString(p.source):
					t.Errorf("%s: a program needs its file name in the first line, and a \"prints:\" comment:\n%s", page, p.source)
				default:
					programs = append(programs, p)
				}
			}
		}
	}
	if len(programs) == 0 {
		t.Fatal("the guides have no programs")
	}
	return programs
}

// adjacentBlocks returns a page's blocks in the SDKs' languages. Those with only a blank line between them form a group.
func adjacentBlocks(page, text string) (groups [][]program) {
	previousEnd := -1
	for _, m := range codeBlock.FindAllStringSubmatchIndex(text, -1) {
		p := program{page: page, language: text[m[2]:m[3]], source: text[m[4]:m[5]]}
		if !slices.Contains(groupLanguages, p.language) {
			continue
		}
		if name := programName.FindStringSubmatch(p.source); name != nil {
			p.file = name[1]
		}
		if previousEnd < 0 || text[previousEnd:m[0]] != "\n" {
			groups = append(groups, nil)
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], p)
		previousEnd = m[1]
	}
	return groups
}

// savePrograms writes the programs to dir. Linking takes most of a Go build, so the Go programs become packages of one
// command, whose argument selects one.
func savePrograms(t *testing.T, dir string, programs []program) {
	save := func(name, text string) {
		path := filepath.Join(dir, name)
		if _, err := os.Stat(path); err == nil {
			t.Fatalf("two programs of a page have the same name: %s", name)
		}
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var imports, cases strings.Builder
	for _, p := range programs {
		if p.language != "go" {
			save(p.id()+filepath.Ext(p.file), p.source)
			continue
		}
		if formatted, err := format.Source([]byte(p.source)); err != nil || string(formatted) != p.source {
			t.Errorf("%s: %s is not formatted (%v); want:\n%s", p.page, p.file, err, formatted)
		}
		save(p.id()+"/main.go", strings.Replace(p.source, "package main\n", "package "+p.id()+"\n", 1)+"\nvar Main = main\n")
		fmt.Fprintf(&imports, "\"guides/%s\"\n", p.id())
		fmt.Fprintf(&cases, "case %q: %[1]s.Main()\n", p.id())
	}
	save("main.go", fmt.Sprintf("package main\nimport (\n\"os\"\n%s)\nfunc main() {\nswitch os.Args[1] {\n%s}\n}\n", &imports, &cases))
}

// applicationDatabase returns an empty database as a URL, the only form that Node's driver reads.
func applicationDatabase(t *testing.T) string {
	c, err := pgconn.ParseConfig(pgtest.DSN(t))
	if err != nil {
		t.Fatal(err)
	}
	query := url.Values{"host": {c.Host}, "port": {fmt.Sprint(c.Port)}, "user": {c.User}, "password": {c.Password}}
	return "postgres:///" + c.Database + "?" + query.Encode()
}
