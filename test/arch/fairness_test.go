package arch

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"testing"
)

// brokerFiles calls visit with each non-test file of the broker's packages and its path in the repository.
func brokerFiles(t *testing.T, visit func(path string, f *ast.File)) {
	for _, p := range list(t) {
		if !within(p.short(), []string{"broker/..."}) {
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
	brokerFiles(t, func(path string, f *ast.File) {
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
	"broker/fuse/flush.go":                "shared commits of pushes, filled fairly",
	"broker/growth.go":                    "the size of the database, for metrics; once a minute",
	"broker/collectors.go":                "one read of the cell's totals at a time, for metrics",
	"broker/spool.go":                     "the drain's checks of the cell's state",
	"broker/wiring.go":                    "the cell's maintenance switches, which the operator must reach under any load, its fences, and lease extensions, which limit their own connections",
	"cellWide(b.ephemeral.Run)":           "renews all owners' leases in one statement",
	"cellWide(b.runFeed)":                 "one statement at a time; scans for a tenant take its turn",
	"cellWide(heartbeats)":                "one row every two seconds",
	"cellWide(b.kv.Run)":                  "finds tenants with expired keys; each sweep takes its tenant's turn",
	"cellWide(b.deadLetters.RunRedrives)": "claims redrives; each one takes its tenant's turns",
	"cellWide(b.timers.Run)":              "one bounded statement at a time for all tenants",
	"cellWide(b.janitor.Run)":             "one bounded statement at a time for all tenants",
	"cellWide(b.activity.Run)":            "groups' last polls and acks: one bounded statement at a time for all tenants",
	"cellWide(backlog.Run)":               "finds tenants whose backlog is due; each sample takes its tenant's turn",
	"cellWide(func)":                      "the history of metrics: one write a minute for all tenants",
}

func TestSharedDatabaseWork(t *testing.T) {
	t.Parallel()
	used := map[string]bool{}
	brokerFiles(t, func(path string, f *ast.File) {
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
	for use := range used {
		if sharedDatabaseWork[use] == "" {
			t.Errorf("%s works outside fair scheduling: use x.DBContext or dbwork.ForTenant, or give the reason in sharedDatabaseWork", use)
		}
	}
	for use := range sharedDatabaseWork {
		if !used[use] {
			t.Errorf("%s no longer needs its entry in sharedDatabaseWork", use)
		}
	}
}
