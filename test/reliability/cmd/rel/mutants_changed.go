package main

import (
	"context"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/queengate/queengate/test/reliability/mutant"
)

const mutantFolder = "test/reliability/mutant"

// runSource matches the code that decides a run's verdict. Rules and workloads share most of theirs, so it is not split further.
var runSource = regexp.MustCompile(`^test/reliability/(check|hist|lab|nem|wl)/`)

// changes describes how the working tree differs from a commit.
type changes struct {
	runs    bool            // a rule, a workload or a fault has changed
	tests   map[string]bool // the tests in changed files, such as "broker/store.TestStampsNeverFall"
	mutants map[string]bool // the names of new and edited mutants
}

var testDeclaration = regexp.MustCompile(`(?m)^func (Test\w*)\(`)

func changesSince(ctx context.Context, root, commit string) (*changes, error) {
	edited, err := git(ctx, root, "diff", "--name-only", "--no-renames", commit, "--")
	if err != nil {
		return nil, err
	}
	untracked, err := git(ctx, root, "ls-files", "--others", "--exclude-standard")
	if err != nil {
		return nil, err
	}
	c := &changes{tests: map[string]bool{}, mutants: map[string]bool{}}
	for name := range strings.FieldsSeq(edited + untracked) {
		if path.Ext(name) != ".go" {
			continue
		}
		source, err := os.ReadFile(filepath.Join(root, name))
		if err != nil && !os.IsNotExist(err) {
			return nil, err
		}
		switch {
		case strings.HasSuffix(name, "_test.go"):
			for _, match := range testDeclaration.FindAllSubmatch(source, -1) {
				c.tests[path.Dir(name)+"."+string(match[1])] = true
			}
		case runSource.MatchString(name):
			c.runs = true
		case path.Dir(name) == mutantFolder:
			oldSource, _ := git(ctx, root, "show", commit+":"+name) // fails for a new file, all of whose mutants are new
			old := mutantDefinitions(oldSource)
			for mutantName, definition := range mutantDefinitions(string(source)) {
				if definition != old[mutantName] {
					c.mutants[mutantName] = true
				}
			}
		}
	}
	return c, nil
}

// narrow returns the mutants with just those checks that the changes can affect.
func (c *changes) narrow(all []mutant.Mutant) (affected []mutant.Mutant) {
	for _, m := range all {
		isEdited := c.mutants[m.Name]
		if !isEdited && !c.runs {
			m.Kill.Run, m.Kill.Rule = nil, ""
		}
		if !isEdited && !c.affectsTest(m.Kill) {
			m.Kill.Package, m.Kill.Test = "", ""
		}
		if m.Kill.Package != "" || m.Kill.Rule != "" {
			affected = append(affected, m)
		}
	}
	return affected
}

func (c *changes) affectsTest(k mutant.Kill) bool {
	return slices.ContainsFunc(strings.Split(k.Test, "|"), func(pattern string) bool {
		name, _, _ := strings.Cut(pattern, "/")
		return c.tests[path.Clean(k.Package)+"."+name]
	})
}

// mutantDefinitions returns the text of each composite literal that starts with a string, as a mutant does with its name.
func mutantDefinitions(source string) map[string]string {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, "", source, parser.SkipObjectResolution)
	if err != nil {
		return nil // the file is new or deleted
	}
	definitions := map[string]string{}
	for node := range ast.Preorder(file) {
		literal, ok := node.(*ast.CompositeLit)
		if !ok || len(literal.Elts) == 0 {
			continue
		}
		first, ok := literal.Elts[0].(*ast.BasicLit)
		if !ok {
			continue
		}
		if name, err := strconv.Unquote(first.Value); err == nil {
			start, end := files.Position(literal.Pos()), files.Position(literal.End())
			definitions[name] = source[start.Offset:end.Offset]
		}
	}
	return definitions
}

func git(ctx context.Context, root string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "git", args...)
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr = root, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", args[0], err, strings.TrimSpace(stderr.String()))
	}
	return string(out), nil
}
