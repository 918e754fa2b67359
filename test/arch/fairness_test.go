package arch

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"testing"
)

// parseFiles calls visit with each non-test file of the packages and its path in the repository.
func parseFiles(t *testing.T, packages []string, visit func(path string, f *ast.File)) {
	for _, p := range list(t) {
		if !within(p.short(), packages) {
			continue
		}
		for _, name := range p.GoFiles {
			f, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			visit(p.short()+"/"+name, f)
		}
	}
}

// A connection that does not come from Store.acquire would go around the tenant's turn.
func TestOnlyOneFileUsesTheBrokersPool(t *testing.T) {
	t.Parallel()
	parseFiles(t, []string{"broker/..."}, func(path string, f *ast.File) {
		if filepath.Dir(path) != "broker/store" || path == "broker/store/pool.go" {
			return
		}
		ast.Inspect(f, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok && s.Sel.Name == "pool" {
				t.Errorf("%s uses the pool directly: use Store.acquire, query, queryRow, commit or inTx", path)
			}
			return true
		})
	})
}

// sharedDatabaseWork is all database work that takes no tenant's turn, with the reason why it need not.
var sharedDatabaseWork = map[string]string{
	"broker/scheduling.go":                "defines the exemptions",
	"broker/broker.go":                    "releases all ephemeral leases in one statement at shutdown",
	"broker/database.go":                  "shared commits of claims, acks, transactions and timers, each filled fairly",
	"broker/groupcommit/flush.go":         "shared commits of pushes, filled fairly",
	"broker/growth.go":                    "the size of the database, for metrics; once a minute",
	"broker/collectors.go":                "one read of the cell's totals at a time, for metrics",
	"broker/spool.go":                     "the drain's checks of the cell's state",
	"broker/wiring.go":                    "the cell's maintenance switches, which the operator must reach under any load, its fences, and lease extensions, which limit their own connections",
	"cellWide(b.ephemeral.Run)":           "renews all owners' leases in one statement",
	"cellWide(b.runFeed)":                 "one statement at a time; scans for a tenant take its turn",
	"cellWide(b.copies.Run)":              "one row every 15 seconds",
	"cellWide(heartbeats)":                "one row every two seconds",
	"cellWide(b.orphans.Run)":             "one bounded lookup a second after failed claims; releases join the shared commits of acks",
	"cellWide(b.kv.Run)":                  "finds tenants with expired keys; each sweep takes its tenant's turn",
	"cellWide(b.deadLetters.RunRedrives)": "claims redrives; each one takes its tenant's turns",
	"cellWide(b.timers.Run)":              "one bounded statement at a time for all tenants",
	"cellWide(b.janitor.Run)":             "one bounded statement at a time for all tenants",
	"cellWide(b.indexer.Run)":             "one bounded transaction at a time, with pauses; tenants take turns",
	"cellWide(b.activity.Run)":            "groups' last polls and acks: one bounded statement at a time for all tenants",
	"cellWide(backlog.Run)":               "finds tenants whose backlog is due; each sample takes its tenant's turn",
	"cellWide(func)":                      "the history of metrics: one write a minute for all tenants",
}

func TestSharedDatabaseWork(t *testing.T) {
	t.Parallel()
	used := map[string]bool{}
	parseFiles(t, []string{"broker/..."}, func(path string, f *ast.File) {
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.CallExpr:
				if types.ExprString(n.Fun) != "cellWide" {
					break
				}
				if _, literal := n.Args[0].(*ast.FuncLit); literal {
					used["cellWide(func)"] = true
				} else {
					used[types.ExprString(n)] = true
				}
			case *ast.Ident, *ast.SelectorExpr:
				if name := types.ExprString(n.(ast.Expr)); name == "dbwork.Shared" || name == "sharedDBContext" || name == "sharedWork" {
					used[path] = true
				}
			}
			return true
		})
	})
	wantListed(t, used, sharedDatabaseWork, "sharedDatabaseWork", "works outside fair scheduling: use x.DBContext or dbwork.ForTenant")
}

// wantListed checks that the table of reasons has exactly the exceptions that were found.
func wantListed(t *testing.T, found map[string]bool, reasons map[string]string, table, problem string) {
	t.Helper()
	for use := range found {
		if reasons[use] == "" {
			t.Errorf("%s %s, or give the reason in %s", use, problem, table)
		}
	}
	for use := range reasons {
		if !found[use] {
			t.Errorf("%s no longer needs its entry in %s", use, table)
		}
	}
}
