package arch

import (
	"fmt"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

var (
	// manualLink is a path of the served manual at the start of a string, or behind an address that a program fills in.
	manualLink = regexp.MustCompile("(?:[\"'`<}]|%s|\\$URL)/docs/([\\w/-]*)(\\.\\w|\\$\\{)?(?:#([\\w-]*))?")
	// clientCode is an error code that an SDK or the login page's address has, and that is not in wire's catalogue.
	clientCode = regexp.MustCompile(`(?:\bcode(?:: |=)|loginPage\()["']([a-z_]+)["']`)
)

// programs returns the source of the servers, the dashboard and the SDKs by file name, without tests.
func programs(t *testing.T) map[string]string {
	python, err := filepath.Glob(repositoryRoot + "sdk/python/queengate/*.py")
	if err != nil {
		t.Fatal(err)
	}
	texts, isTest := map[string]string{}, regexp.MustCompile(`_test\.go$|(^|/)tests?/`)
	for _, name := range append(sourceFiles(t), python...) {
		name = strings.TrimPrefix(name, repositoryRoot)
		if slices.Contains([]string{".go", ".ts", ".tsx", ".py"}, path.Ext(name)) && !isTest.MatchString(name) {
			texts[name] = readFile(t, name)
		}
	}
	return texts
}

// servedPages returns the files of the pages that a gateway serves, by their path below /docs/.
func servedPages(t *testing.T) map[string]string {
	const index = "docs/guides/README.md"
	pages := map[string]string{"": index}
	for _, m := range markdownLink.FindAllStringSubmatch(readFile(t, index), -1) {
		file, _, _ := strings.Cut(path.Join(path.Dir(index), m[1]), "#")
		pages[strings.TrimSuffix(strings.TrimPrefix(file, "docs/"), ".md")] = file
	}
	return pages
}

func TestProgramsLinkToServedPages(t *testing.T) {
	t.Parallel()
	pages, checked := servedPages(t), map[string]bool{}
	for name, text := range programs(t) {
		if !strings.Contains(text, "/docs/") {
			continue
		}
		for _, m := range manualLink.FindAllStringSubmatch(text, -1) {
			page, unchecked, anchor := m[1], m[2] != "", m[3]
			checked[path.Ext(name)] = true
			switch file := pages[page]; {
			case unchecked: // a script or style of the site, or a page name that is computed
			case page == "api" && anchor == "": // made from the OpenAPI document
			case file == "":
				t.Errorf("%s links to /docs/%s, which the tenants' index does not list", name, page)
			case !resolves(t, file+"#"+anchor) && !hasRow(readFile(t, file), anchor, ""):
				t.Errorf("%s links to /docs/%s#%s, but %s has no such heading or row", name, page, anchor, file)
			}
		}
	}
	if len(checked) != 4 {
		t.Errorf("found links only in %v, want some in Go, Python, the TypeScript SDK and the dashboard", checked)
	}
}

// hasRow reports whether a table has a row for a code, which the served manual makes an anchor. rest follows its first cell.
func hasRow(page, code, rest string) bool { return strings.Contains(page, "\n| `"+code+"` |"+rest) }

func TestEveryErrorCodeIsExplained(t *testing.T) {
	t.Parallel()
	const name = "docs/reference/errors.md"
	page := readFile(t, name)
	ofAcks := []wire.Code{wire.InvalidLease, wire.AlreadyCommitted, wire.AckUnresolvable, wire.ConsumerNotFound, wire.PartitionNotFound}
	retries := map[int]wire.Retry{429: wire.RetryAfter, 503: wire.RetryAfter, 500: wire.Backoff, 502: wire.Backoff, 504: wire.Backoff} // others: wire.Never
	for _, code := range wire.Codes() {
		status := code.Status()
		if slices.Contains(ofAcks, code) {
			status = 200
		}
		if !hasRow(page, string(code), fmt.Sprintf(" %d |", status)) {
			t.Errorf("%s has no row for %s with the status %d", name, code, status)
		}
		if code.Retry() != retries[status] {
			t.Errorf("%s does not follow the rule for retrying status %d in %s", code, status, name)
		}
	}
	for file, text := range programs(t) {
		if !strings.HasPrefix(file, "sdk/") && !strings.HasPrefix(file, "controlplane/login/") {
			continue
		}
		for _, m := range clientCode.FindAllStringSubmatch(text, -1) {
			if !hasRow(page, m[1], "") {
				t.Errorf("%s has no row for %s, a code in %s", name, m[1], file)
			}
		}
	}
}
