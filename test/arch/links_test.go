package arch

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const repositoryRoot = "../../"

var (
	markdownLink = regexp.MustCompile(`\]\(([^):\s]+)\)`)
	heading      = regexp.MustCompile(`(?m)^#+ (.+)$`)
	punctuation  = regexp.MustCompile(`[^a-z0-9_ -]`)
	// citation is a page that code or configuration names, outside a Go string that is only that name.
	citation = regexp.MustCompile(`[\s(]([\w/-]+\.md(?:#[\w-]+)?)`)
	// decisionRecord is a numbered record, by its former path or as "ADR 9". The design pages have replaced these records.
	decisionRecord = regexp.MustCompile(`(?:docs/adr/|\bADR )0*(\d+)`)
)

// decisionsPage says where the pages and decision records went that released migrations cite.
const decisionsPage = "docs/design/decisions.md"

// movedPages are cited by released migrations, which cannot be edited.
var movedPages = []string{
	"docs/design/crash-loops.md", "docs/design/credentials.md", "docs/design/encryption.md", "docs/design/leases.md",
	"docs/design/retention.md", "docs/guides/billing.md", "docs/guides/findings.md",
}

func TestLinksResolveAndPagesAreIndexed(t *testing.T) {
	t.Parallel()
	linkedFrom := map[string][]string{}
	for _, name := range sourceFiles(t) {
		if path.Ext(name) != ".md" {
			continue
		}
		for _, m := range markdownLink.FindAllStringSubmatch(readFile(t, name), -1) {
			target := path.Join(path.Dir(name), m[1])
			if strings.HasPrefix(m[1], "#") {
				target = name + m[1]
			}
			if !resolves(t, target) {
				t.Errorf("%s: broken link %s", name, m[1])
			}
			linkedFrom[target] = append(linkedFrom[target], name)
		}
	}
	const tenants, operators = "docs/guides/README.md", "docs/operations/README.md"
	indexesOf := map[string][]string{
		"docs": {"docs/README.md"}, "docs/design": {"docs/README.md"},
		"docs/guides": {tenants}, "docs/operations": {operators}, "docs/reference": {tenants, operators},
	}
	for _, name := range sourceFiles(t) {
		indexes := indexesOf[path.Dir(name)]
		listed := slices.ContainsFunc(indexes, func(index string) bool { return slices.Contains(linkedFrom[name], index) })
		if indexes != nil && path.Ext(name) == ".md" && path.Base(name) != "README.md" && !listed {
			t.Errorf("%s is not listed in %s", name, strings.Join(indexes, " or "))
		}
	}
}

func TestCitedPagesExist(t *testing.T) {
	t.Parallel()
	for _, name := range sourceFiles(t) {
		text := readFile(t, name)
		if path.Ext(name) == ".md" || !strings.Contains(text, ".md") {
			continue
		}
		numbered, _ := path.Match("migrations/*/0*.sql", name)
		for _, m := range citation.FindAllStringSubmatch(text, -1) {
			moved := slices.Contains(movedPages, m[1]) || decisionRecord.MatchString(m[1])
			exempt := numbered && moved || m[1] == "report.md" // written by a reliability run
			if !exempt && !resolves(t, m[1]) && !resolves(t, path.Join(path.Dir(name), m[1])) {
				t.Errorf("%s cites %s, which is not in the repository", name, m[1])
			}
		}
	}
}

func TestDecisionsPageCoversMigrations(t *testing.T) {
	t.Parallel()
	page := readFile(t, decisionsPage)
	cited := 0
	for _, name := range sourceFiles(t) {
		if numbered, _ := path.Match("migrations/*/0*.sql", name); !numbered {
			continue
		}
		for _, m := range decisionRecord.FindAllStringSubmatch(readFile(t, name), -1) {
			cited++
			if !strings.Contains(page, "\n| "+m[1]+" | [") {
				t.Errorf("%s cites ADR %s, which has no row in %s", name, m[1], decisionsPage)
			}
		}
	}
	if cited == 0 {
		t.Error("found no migration that cites a decision record")
	}
	for _, moved := range movedPages {
		if !strings.Contains(page, "\n| `"+moved+"` | [") {
			t.Errorf("%s has no row in %s", moved, decisionsPage)
		}
	}
}

// resolves reports whether a path, and the heading that its fragment names, exist.
func resolves(t *testing.T, target string) bool {
	name, fragment, _ := strings.Cut(target, "#")
	if _, err := os.Stat(repositoryRoot + name); err != nil {
		return false
	}
	return fragment == "" || hasID(readFile(t, name), fragment)
}

func hasID(page, id string) bool {
	return slices.ContainsFunc(heading.FindAllStringSubmatch(page, -1), func(m []string) bool {
		return strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-") == id
	})
}

func TestHeadingsHaveIDs(t *testing.T) {
	t.Parallel()
	const page = "## A plan's default\n\nOther text"
	for id, want := range map[string]bool{"a-plans-default": true, "a-plans": false, "other-text": false} {
		if got := hasID(page, id); got != want {
			t.Errorf("%s: got %v, want %v", id, got, want)
		}
	}
}

// sourceFiles lists the repository's source, configuration and documentation files, relative to its root.
func sourceFiles(t *testing.T) (names []string) {
	t.Helper()
	skipped := strings.Fields("node_modules dist bin data testdata test-results playwright-report")
	const builtPackage = "sdk/packaging/npm"
	extensions := strings.Fields(".go .sql .lua .md .ts .tsx .sh .yml .yaml .json .env .conf .service .txt .tpl")
	err := fs.WalkDir(os.DirFS(repositoryRoot), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (strings.HasPrefix(d.Name(), ".") || slices.Contains(skipped, d.Name()) || name == builtPackage):
			return fs.SkipDir
		case !d.IsDir() && (slices.Contains(extensions, path.Ext(name)) || name == "Makefile"):
			names = append(names, name)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(repositoryRoot + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
