package mutant

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The source moves on; a mutant that no longer applies would be a proof that nobody notices is gone.
func TestEveryEditApplies(t *testing.T) {
	t.Parallel()
	names := map[string]bool{}
	for i := range All {
		m := &All[i]
		if names[m.Name] {
			t.Errorf("two mutants are called %q", m.Name)
		}
		names[m.Name] = true
		if m.Kill.Package == "" && m.Kill.Rule == "" || (m.Kill.Rule == "") != (len(m.Kill.Run) == 0) {
			t.Errorf("%s: want tests or a run with a rule to kill it", m.Name)
		}
		for _, e := range m.Edits {
			b, err := os.ReadFile(filepath.Join("../../..", e.File))
			if err != nil {
				t.Errorf("%s: %v", m.Name, err)
				continue
			}
			if _, err := e.Apply(string(b)); err != nil {
				t.Errorf("%s: %v", m.Name, err)
			}
		}
	}
	if len(All) < 15 {
		t.Errorf("%d mutants, want 15 at least", len(All))
	}
}

func TestEveryMutantWithEditsNamesADefaultTest(t *testing.T) {
	t.Parallel()
	tests := map[string]map[string]bool{}
	for _, m := range All {
		if len(m.Edits) == 0 {
			continue
		}
		pkg := m.Kill.Package
		if tests[pkg] == nil {
			tests[pkg] = defaultTests(t, pkg)
		}
		for pattern := range strings.SplitSeq(m.Kill.Test, "|") {
			if name, _, _ := strings.Cut(pattern, "/"); !tests[pkg][name] {
				t.Errorf("%s: package %q has no test %q in a file without build tags", m.Name, pkg, name)
			}
		}
	}
}

var testFunction = regexp.MustCompile(`\nfunc (Test\w+)\(\w+ \*testing\.T\)`)

// defaultTests returns the names of the tests in the files of pkg that have no build constraint.
func defaultTests(t *testing.T, pkg string) map[string]bool {
	t.Helper()
	files, err := filepath.Glob(filepath.Join("../../..", pkg, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]bool{}
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if text := "\n" + string(b); !strings.Contains(text, "\n//go:build ") {
			for _, match := range testFunction.FindAllStringSubmatch(text, -1) {
				names[match[1]] = true
			}
		}
	}
	return names
}
