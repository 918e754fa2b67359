package arch

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// publicPackages are the packages that the manual tells applications to import.
var publicPackages = []string{"client", "client/clienttest", "client/control", "engine", "engine/enginetest"}

// publicPackagesOf returns the import paths of those that a source tree has.
func publicPackagesOf(tree string) (paths []string) {
	for _, folder := range publicPackages {
		if _, err := os.Stat(filepath.Join(tree, folder)); err == nil {
			paths = append(paths, module+"/"+folder)
		}
	}
	return paths
}

var wireName = regexp.MustCompile(`\bwire\.([A-Z]\w*)`)

// goAPI maps names such as "client.Queue.Push" to their types, or to their values for constants.
type goAPI map[string]string

// publicAPI returns what the manual of a source tree shows to Go programs: the public packages, the names of package wire
// that it mentions, and everything that those expose.
func publicAPI(t *testing.T, tree string) goAPI {
	t.Helper()
	load := packageLoader(t, tree)
	api := goAPI{}
	for _, path := range publicPackagesOf(tree) {
		scope := load(path).Scope()
		for _, name := range scope.Names() {
			api.add(scope.Lookup(name))
		}
	}
	wire := load(module + "/wire").Scope()
	for _, m := range wireName.FindAllStringSubmatch(userManual(t, tree), -1) {
		if object := wire.Lookup(m[1]); object != nil { // the upgrade pages also name what is gone
			api.add(object)
		}
	}
	return api
}

// userManual returns the text of the pages for tenants and operators.
func userManual(t *testing.T, tree string) string {
	t.Helper()
	var text strings.Builder
	for _, pattern := range []string{"README.md", "docs/guides/*.md", "docs/operations/*.md", "docs/reference/*.md"} {
		pages, err := filepath.Glob(filepath.Join(tree, pattern))
		if err != nil || len(pages) == 0 {
			t.Fatalf("%s has no %s: %v", tree, pattern, err)
		}
		for _, page := range pages {
			content, err := os.ReadFile(page)
			if err != nil {
				t.Fatal(err)
			}
			text.Write(content)
		}
	}
	return text.String()
}

// packageLoader compiles the public packages of a tree, and returns a function that reads their types or those of a dependency.
func packageLoader(t *testing.T, tree string) func(path string) *types.Package {
	t.Helper()
	args := []string{"list", "-buildvcs=false", "-deps", "-export", "-f", "{{.ImportPath}} {{.Export}}"}
	cmd := exec.Command("go", append(args, publicPackagesOf(tree)...)...)
	cmd.Dir, cmd.Stderr = tree, t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	exportFiles := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		exportFiles[path] = file
	}
	open := func(path string) (io.ReadCloser, error) { return os.Open(exportFiles[path]) }
	compiled := importer.ForCompiler(token.NewFileSet(), "gc", open)
	return func(path string) *types.Package {
		p, err := compiled.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
}

// add adds a declaration of this module, and all that it exposes.
func (api goAPI) add(object types.Object) {
	if !object.Exported() || object.Pkg() == nil || !strings.HasPrefix(object.Pkg().Path(), module) {
		return
	}
	name := object.Pkg().Name() + "." + object.Name()
	if _, seen := api[name]; seen {
		return
	}
	api[name] = "" // ends the recursion of a type that refers to itself
	switch object := object.(type) {
	case *types.Const:
		api[name] = api.describe(object.Type()) + " = " + object.Val().ExactString()
	case *types.TypeName:
		api.addType(name, object)
	default:
		api[name] = api.describe(object.Type())
	}
}

// addType adds a type with its fields, methods and constants.
func (api goAPI) addType(name string, object *types.TypeName) {
	if object.IsAlias() {
		api[name] = "= " + api.describe(types.Unalias(object.Type()))
		return
	}
	if structure, ok := object.Type().Underlying().(*types.Struct); ok {
		api[name] = "struct" // a new field breaks no program
		for field := range structure.Fields() {
			api.addField(name, field)
		}
	} else {
		api[name] = api.describe(object.Type().Underlying())
	}
	for selection := range types.NewMethodSet(types.NewPointer(object.Type())).Methods() {
		if method := selection.Obj(); method.Exported() {
			api[name+"."+method.Name()] = api.describe(method.Type())
		}
	}
	scope := object.Pkg().Scope()
	for _, other := range scope.Names() {
		if constant, ok := scope.Lookup(other).(*types.Const); ok && constant.Type() == object.Type() {
			api.add(constant)
		}
	}
}

// addField adds a field if it is exported, or else the fields that it promotes.
func (api goAPI) addField(owner string, field *types.Var) {
	if field.Exported() {
		api[owner+"."+field.Name()] = api.describe(field.Type())
		return
	}
	if embedded, ok := field.Type().Underlying().(*types.Struct); ok && field.Embedded() {
		for promoted := range embedded.Fields() {
			api.addField(owner, promoted)
		}
	}
}

// describe adds the types that a type mentions, and returns its text without the names of parameters.
func (api goAPI) describe(typ types.Type) string {
	switch typ := types.Unalias(typ).(type) {
	case *types.Named:
		api.add(typ.Obj())
		for argument := range typ.TypeArgs().Types() {
			api.describe(argument)
		}
	case *types.Pointer:
		return "*" + api.describe(typ.Elem())
	case *types.Slice:
		return "[]" + api.describe(typ.Elem())
	case *types.Map:
		return "map[" + api.describe(typ.Key()) + "]" + api.describe(typ.Elem())
	case interface{ Elem() types.Type }: // an array or a channel
		api.describe(typ.Elem())
	case *types.Struct:
		for field := range typ.Fields() {
			api.describe(field.Type())
		}
	case *types.Signature:
		return api.describeFunc(typ)
	case *types.Interface:
		var methods []string
		for method := range typ.Methods() {
			methods = append(methods, method.Name()+" "+api.describe(method.Type()))
		}
		return "interface{" + strings.Join(methods, "; ") + "}"
	}
	return types.TypeString(types.Unalias(typ), (*types.Package).Name)
}

func (api goAPI) describeFunc(signature *types.Signature) string {
	list := func(tuple *types.Tuple) string {
		var texts []string
		for variable := range tuple.Variables() {
			texts = append(texts, api.describe(variable.Type()))
		}
		return strings.Join(texts, ", ")
	}
	parameters := list(signature.Params())
	if signature.Variadic() {
		parameters += "..."
	}
	return fmt.Sprintf("func(%s) (%s)", parameters, list(signature.Results()))
}

// brokenBy returns the names that a later version lacks or has changed. It omits the members of a type that is itself listed.
func (api goAPI) brokenBy(later goAPI) (names []string) {
	for name, was := range api {
		owner := name[:strings.LastIndex(name, ".")]
		if later[name] != was && later[owner] == api[owner] {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
