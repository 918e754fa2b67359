package store

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit"
)

// The packages under broker/internal run SQL of their own. It is read from their source, so that a new statement is part of
// the next baseline without being registered.

const pgxPath = "github.com/jackc/pgx/v5"

var schemaObject = regexp.MustCompile(`\bqueen\.\w`)

// sqlFinder collects the statements of Go source, and reports the places where it cannot know them.
type sqlFinder struct {
	files      *token.FileSet
	importer   types.Importer
	sources    map[string][]string // the files of each package under broker/internal
	info       *types.Info
	statements map[string]bool
	problems   []string
}

func newSQLFinder(t *testing.T) *sqlFinder {
	t.Helper()
	// Opening the folders tells Go's test cache about them, which go list would not.
	if err := filepath.WalkDir("../internal", func(_ string, _ os.DirEntry, err error) error { return err }); err != nil {
		t.Fatal(err)
	}
	const fields = "ImportPath,Dir,GoFiles,Export,DepOnly"
	list := exec.CommandContext(t.Context(), "go", "list", "-export", "-deps", "-json="+fields, "../internal/...")
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	f := &sqlFinder{files: token.NewFileSet(), sources: map[string][]string{}, statements: map[string]bool{}}
	exports := map[string]string{}
	for packages := json.NewDecoder(bytes.NewReader(out)); packages.More(); {
		var p struct {
			ImportPath, Dir, Export string
			GoFiles                 []string
			DepOnly                 bool
		}
		if err := packages.Decode(&p); err != nil {
			t.Fatal(err)
		}
		exports[p.ImportPath] = p.Export
		if p.DepOnly {
			continue
		}
		for _, name := range p.GoFiles {
			f.sources[p.ImportPath] = append(f.sources[p.ImportPath], filepath.Join(p.Dir, name))
		}
	}
	f.importer = importer.ForCompiler(f.files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	return f
}

// scan adds the statements and problems of one package.
func (f *sqlFinder) scan(t *testing.T, path string, names []string) {
	t.Helper()
	var files []*ast.File
	for _, name := range names {
		file, err := parser.ParseFile(f.files, name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	f.info = &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Uses: map[*ast.Ident]types.Object{}}
	config := types.Config{Importer: f.importer}
	if _, err := config.Check(path, f.files, files, f.info); err != nil {
		t.Fatal(err)
	}
	var literals []*ast.BasicLit
	for _, file := range files {
		for node := range ast.Preorder(file) {
			switch node := node.(type) {
			case *ast.CallExpr:
				f.scanCall(node)
			case *ast.AssignStmt:
				if slices.ContainsFunc(node.Lhs, f.isSQLParameter) {
					f.report(node, "the parameter sql is changed")
				}
			case *ast.BasicLit:
				literals = append(literals, node)
			}
		}
	}
	// This finds SQL that is sent in a way that scanCall does not know.
	for _, literal := range literals {
		text, _ := f.constantText(literal)
		contains := func(sql string) bool { return strings.Contains(sql, text) }
		if schemaObject.MatchString(text) && !slices.ContainsFunc(f.sorted(), contains) {
			f.report(literal, "this text names the schema, but is passed to no parameter called sql")
		}
	}
}

// scanCall records the argument of each parameter that takes SQL. A function that passes its own on is covered by its callers.
func (f *sqlFinder) scanCall(call *ast.CallExpr) {
	signature, ok := f.info.TypeOf(call.Fun).Underlying().(*types.Signature)
	if !ok {
		return
	}
	for i, arg := range call.Args[:min(len(call.Args), signature.Params().Len())] {
		parameter := signature.Params().At(i)
		ofPgx := parameter.Pkg() != nil && strings.HasPrefix(parameter.Pkg().Path(), pgxPath)
		takesSQL := parameter.Name() == "sql" || ofPgx && parameter.Name() == "query"
		text, isConstant := f.constantText(arg)
		switch {
		case ofPgx && parameter.Name() == "tableName":
			f.report(arg, "CopyFrom has no statement")
		case takesSQL && isConstant:
			f.statements[text] = true
		case takesSQL && !f.isSQLParameter(arg):
			f.report(arg, "this statement is not a constant")
		}
	}
}

func (f *sqlFinder) constantText(e ast.Expr) (string, bool) {
	value := f.info.Types[e].Value
	if value == nil || value.Kind() != constant.String {
		return "", false
	}
	return constant.StringVal(value), true
}

func (f *sqlFinder) isSQLParameter(e ast.Expr) bool {
	name, _ := e.(*ast.Ident)
	variable, ok := f.info.Uses[name].(*types.Var)
	return ok && variable.Name() == "sql" && variable.Kind() == types.ParamVar
}

func (f *sqlFinder) report(at ast.Node, problem string) {
	f.problems = append(f.problems, fmt.Sprintf("%s: %s", f.files.Position(at.Pos()), problem))
}

func (f *sqlFinder) sorted() []string { return slices.Sorted(maps.Keys(f.statements)) }

// featureStatements returns the statements of broker/internal as PostgreSQL receives them. It fails if it may have missed one.
func featureStatements(t *testing.T) []string {
	t.Helper()
	f := newSQLFinder(t)
	for path, names := range f.sources {
		f.scan(t, path, names)
	}
	if len(f.problems) > 0 {
		t.Fatalf("a baseline can record only constant SQL; see CONTRIBUTING.md:\n%s", strings.Join(f.problems, "\n"))
	}
	var all []string
	for _, sql := range f.sorted() {
		numbered, _, err := pgx.NamedArgs{}.RewriteQuery(t.Context(), nil, sql, nil)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, numbered)
	}
	return all
}

func TestFeatureStatementsCanBeRecorded(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	all := featureStatements(t)
	if len(all) < 30 {
		t.Fatalf("found only %d statements", len(all))
	}
	w := newWorld(t)
	conn := w.connect()
	for _, sql := range all {
		for _, parameter := range w.describe(conn, sql).Parameters {
			nothing(t, parameter) // the replay needs a value of each type
		}
	}
}

func TestSQLCannotBypassTheBaseline(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	const source = `package feature
import ("context"; "github.com/jackc/pgx/v5")
type unnamed interface{ Run(string) }
const columns = "a, b"
func wrapper(ctx context.Context, tx pgx.Tx, sql string) { tx.Exec(ctx, sql) }
func recorded(ctx context.Context, tx pgx.Tx, batch *pgx.Batch) {
	tx.QueryRow(ctx, "SELECT "+columns+" FROM queen.direct")
	wrapper(ctx, tx, "SELECT queen.wrapped()")
	batch.Queue("SELECT 1")
}
func refused(ctx context.Context, tx pgx.Tx, other unnamed, table, sql string) {
	tx.Query(ctx, "TABLE "+table)
	wrapper(ctx, tx, table)
	sql += " LIMIT 1"
	tx.CopyFrom(ctx, pgx.Identifier{table}, nil, nil)
	other.Run("SELECT queen.hidden()")
}`
	name := filepath.Join(t.TempDir(), "feature.go")
	if err := os.WriteFile(name, []byte(source), 0o644); err != nil {
		t.Fatal(err)
	}
	f := newSQLFinder(t)
	f.scan(t, "feature", []string{name})

	recorded := []string{"SELECT 1", "SELECT a, b FROM queen.direct", "SELECT queen.wrapped()"}
	if d := cmp.Diff(recorded, f.sorted()); d != "" {
		t.Errorf("statements (-want +got):\n%s", d)
	}
	refused := []string{
		name + ":12:16: this statement is not a constant",
		name + ":13:19: this statement is not a constant",
		name + ":14:2: the parameter sql is changed",
		name + ":15:19: CopyFrom has no statement",
		name + ":16:12: this text names the schema, but is passed to no parameter called sql",
	}
	if d := cmp.Diff(refused, f.problems); d != "" {
		t.Errorf("problems (-want +got):\n%s", d)
	}
}
