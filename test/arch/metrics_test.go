package arch

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var (
	metricName = regexp.MustCompile(`^queengate_\w*[a-z]$`)
	labelName  = regexp.MustCompile(`^[a-z_]+$`)
)

// tenantMetricFiles declare the tenants' metrics, which are not on the ops port.
var tenantMetricFiles = []string{"broker/internal/manage/metrics.go", "controlplane/api/metrics.go", "controlplane/api/allmetrics.go"}

// metricTable lists the metrics declared in the source. A scrape would miss those that appear only with some setting or
// after some failure. A test in deploy compares the table with real scrapes.
func metricTable(t *testing.T) string {
	rows := map[string]string{}
	for _, name := range sourceFiles(t) {
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") || strings.HasPrefix(name, "test/") || strings.HasPrefix(name, "deploy/") {
			continue
		}
		if slices.Contains(tenantMetricFiles, name) {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), repositoryRoot+name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		collectMetrics(file, rows)
	}
	table := tableHeader("Metric", "Meaning")
	for _, name := range slices.Sorted(maps.Keys(rows)) {
		table += rows[name]
	}
	return table
}

// collectMetrics adds a row for each call whose string arguments are a metric's name, its help text and its labels.
func collectMetrics(file *ast.File, rows map[string]string) {
	constants := stringConstants{}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.ValueSpec:
			for i, value := range n.Values {
				constants[n.Names[i].Name] = constants.flatten(value)
			}
		case *ast.AssignStmt:
			if list, ok := n.Rhs[0].(*ast.CompositeLit); ok {
				constants[types.ExprString(n.Lhs[0])] = constants.flatten(list)
			}
		case *ast.CallExpr:
			function, args := types.ExprString(n.Fun), constants.flatten(n.Args...)
			if len(args) < 2 {
				break
			}
			name, help, labels := args[0], args[1], args[2:]
			if !metricName.MatchString(name) {
				break
			}
			series := name
			if labels = slices.DeleteFunc(labels, func(l string) bool { return !labelName.MatchString(l) }); len(labels) > 0 {
				series += "{" + strings.Join(labels, ",") + "}"
			}
			if strings.Contains(function, "Histogram") {
				help += " Histogram."
			}
			rows[name] = tableRow(codeList(series), help)
		}
		return true
	})
}

// stringConstants holds the values of the declarations seen so far.
type stringConstants map[string][]string

// flatten lists the strings in expressions. Of a map it takes the keys, of a struct the values.
func (constants stringConstants) flatten(exprs ...ast.Expr) (all []string) {
	for _, e := range exprs {
		switch e := e.(type) {
		case *ast.BasicLit:
			if s, err := strconv.Unquote(e.Value); err == nil {
				all = append(all, s)
			}
		case *ast.Ident:
			all = append(all, constants[e.Name]...)
		case *ast.BinaryExpr:
			if s := strings.Join(constants.flatten(e.X, e.Y), ""); s != "" {
				all = append(all, s)
			}
		case *ast.CallExpr:
			if types.ExprString(e.Fun) == "append" {
				all = append(all, constants.flatten(e.Args...)...)
			}
		case *ast.CompositeLit:
			all = append(all, constants.flatten(e.Elts...)...)
		case *ast.KeyValueExpr:
			if key := constants.flatten(e.Key); key != nil {
				all = append(all, key...)
			} else {
				all = append(all, constants.flatten(e.Value)...)
			}
		}
	}
	return all
}
