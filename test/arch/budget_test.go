package arch

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	productSource = regexp.MustCompile(`^\w+/.*\.(go|sql|lua|py|ts|tsx|js|mjs|css|html|sh)$`)
	// notProduct matches tests, their tools, build scripts and generated files.
	notProduct = regexp.MustCompile(`_test\.go$|(^|/)(tests?|testdata|testkit|conformance)/|^(docs|scripts|tools|migrations/schema)/`)
)

// productLines counts the source lines of each top-level folder, with comments and empty lines.
func productLines(t *testing.T) map[string]int {
	t.Helper()
	files, err := exec.Command("git", "-C", repositoryRoot, "ls-files", "--cached", "--others", "--exclude-standard", "-z").Output()
	if err != nil {
		t.Fatalf("git ls-files: %v", err)
	}
	lines := map[string]int{}
	for name := range strings.SplitSeq(string(files), "\x00") {
		if !productSource.MatchString(name) || notProduct.MatchString(name) {
			continue
		}
		text, err := os.ReadFile(repositoryRoot + name)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // git lists a deleted file until the deletion is staged
			t.Fatal(err)
		}
		folder, _, _ := strings.Cut(name, "/")
		lines[folder] += bytes.Count(text, []byte("\n"))
	}
	return lines
}

func readBudget(t *testing.T) map[string]int {
	t.Helper()
	budget := map[string]int{}
	for row := range strings.Lines(readFile(t, "test/arch/budget.txt")) {
		if strings.HasPrefix(row, "#") || row == "\n" {
			continue
		}
		var name string
		var lines int
		if _, err := fmt.Sscanln(row, &name, &lines); err != nil || lines < 0 {
			t.Fatalf("budget.txt: %q must be a name and a number of lines", row)
		}
		budget[name] = lines
	}
	return budget
}

func TestProductStaysWithinItsLineBudget(t *testing.T) {
	t.Parallel()
	budget, lines := readBudget(t), productLines(t)
	total := budget["total"]
	delete(budget, "total")

	sum := 0
	for name, allowed := range budget {
		sum += allowed
		if name != "unassigned" && lines[name] == 0 {
			t.Errorf("%s has no source: give its lines in budget.txt to unassigned", name)
		}
	}
	if sum != total {
		t.Errorf("the rows of budget.txt add up to %d, but its total is %d", sum, total)
	}
	for _, folder := range slices.Sorted(maps.Keys(lines)) {
		if lines[folder] > budget[folder] {
			t.Errorf("%s has %d lines, and a budget of %d: remove code, or give it lines from another row of budget.txt",
				folder, lines[folder], budget[folder])
		}
	}
}
