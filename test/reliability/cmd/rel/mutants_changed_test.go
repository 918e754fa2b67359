package main

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/queengate/queengate/test/reliability/mutant"
)

func TestOnlyChangedChecksOfMutantsRun(t *testing.T) {
	t.Parallel()
	all := []mutant.Mutant{
		{Name: "first", Kill: mutant.Kill{Package: "./p", Test: "TestOther|TestA/case"}},
		{Name: "second", Kill: mutant.Kill{Package: "./p", Test: "TestB", Rule: "D1", Run: []string{"W1"}}},
	}
	const (
		setup = `git init -q; mkdir -p p q test/reliability/{check,wl,mutant}; cd test/reliability
			echo 'func TestA(' >../../p/a_test.go; echo 'func TestB(' >../../p/b_test.go; touch check/reads.go
			echo 'package mutant; var All = []Mutant{{"first", one}, {"second", two}}' >mutant/table.go
			git add :/; git -c user.name=test -c user.email=test@example.com commit -qm release;`
		testA, testB, run = "first: ./p TestOther|TestA/case", "second: ./p TestB", "D1 in rel run W1"
	)
	for change, want := range map[string]string{
		"touch ../../p/code.go check/reads_test.go README.md":                      "",
		"echo 'func TestA(' >../../q/a_test.go":                                    "",
		"echo >>../../p/a_test.go":                                                 testA,
		"mv ../../p/b_test.go ../../p/c_test.go":                                   testB,
		"echo >>check/reads.go":                                                    "second: " + run,
		"touch wl/new.go":                                                          "second: " + run,
		"echo 'package mutant; var All = []Mutant{{`first`, one}}' >mutant/new.go": testA,
		`echo 'package mutant; var All = []Mutant{{"first", one}, {"second", 2}}' >mutant/table.go`: testB + " and " + run,
	} {
		root := t.TempDir()
		shell := exec.CommandContext(t.Context(), "bash", "-ec", setup+change)
		shell.Dir = root
		if out, err := shell.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", change, err, out)
		}
		c, err := changesSince(t.Context(), root, "HEAD")
		if err != nil {
			t.Fatal(err)
		}
		var selected []string
		for _, m := range c.narrow(all) {
			selected = append(selected, m.Name+": "+m.Kill.String())
		}
		if got := strings.Join(selected, "; "); got != want {
			t.Errorf("after %s: got %q, want %q", change, got, want)
		}
		if _, err := changesSince(t.Context(), root, "unknown"); err == nil {
			t.Error("an unknown commit was accepted")
		}
	}
}

// An edit of a mutant that is defined in another way would not select it.
func TestEveryMutantsDefinitionIsFound(t *testing.T) {
	t.Parallel()
	names, err := filepath.Glob("../../mutant/*.go")
	if err != nil {
		t.Fatal(err)
	}
	definitions := map[string]string{}
	for _, name := range names {
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		maps.Copy(definitions, mutantDefinitions(string(source)))
	}
	for _, m := range mutant.All {
		if definitions[m.Name] == "" {
			t.Errorf("define the mutant %q by a literal that starts with its name", m.Name)
		}
	}
}
