package arch

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"go/parser"
	"go/token"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

const module = "github.com/queengate/queengate"

// pkg is what `go list` tells about a package.
type pkg struct {
	Dir, ImportPath           string
	GoFiles                   []string
	Imports, Deps             []string
	TestImports, XTestImports []string
}

func (p pkg) short() string { return strings.TrimPrefix(strings.TrimPrefix(p.ImportPath, module), "/") }

func list(t *testing.T) []pkg {
	t.Helper()
	pkgs, err := listPackages()
	if err != nil {
		t.Fatal(err)
	}
	return slices.Clone(pkgs)
}

var listPackages = sync.OnceValues(func() (pkgs []pkg, _ error) {
	// -e: a package that does not compile fails elsewhere, with a better message.
	cmd := exec.Command("go", "list", "-e", "-json=Dir,ImportPath,GoFiles,Imports,Deps,TestImports,XTestImports", module+"/...")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w\n%s", err, &stderr)
	}
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p pkg
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return pkgs, nil
		} else if err != nil {
			return nil, err
		}
		pkgs = append(pkgs, p)
	}
})

// mayImport lists what a package may import of this module; a trailing /... means a tree. Whoever adds an arrow adds
// it here and says why in the commit.
var mayImport = map[string][]string{
	"wire":                     {},
	"client":                   {"wire"},
	"plans":                    {"wire", "internal/datadir", "internal/pg"}, // the last-known-good file is in the data folder
	"quota":                    {"quota/...", "plans", "wire", "internal/fair"},
	"quota/internal/limit":     {"plans", "quota/meter", "wire"},
	"quota/internal/monthly":   {"quota/internal/limit", "quota/meter"},
	"quota/internal/redispipe": {"quota/internal/decide"},
	"quota/internal/decide":    {"quota/internal/limit"},
	"quota/internal/waitlist":  {"quota/internal/limit"},
	"quota/meter":              {"internal/datadir", "internal/pg", "internal/spool", "internal/version"}, // unsaved usage is in a file
	"proxy/internal/capacity":  {"plans", "wire", "internal/controlplane/demand", "internal/fair"},
	"proxy/internal/edge":      {"wire", "internal/fair", "internal/netconn"},
	"proxy/internal/longpoll":  {"proxy/internal/edge", "proxy/internal/upstream", "plans", "wire", "internal/netconn"},
	"proxy/internal/restrict":  {"wire"},
	"proxy/internal/upstream":  {"plans", "wire", "internal/netconn", "internal/httpkit", "internal/multiplex", "internal/tracing", "internal/fair"},
	"proxy/login":              {"internal/bearer", "internal/fair", "internal/guessable", "proxy/auth", "wire", "internal/controlplane/eventtext", "internal/controlplane/mail", "internal/keyring", "internal/mailer", "internal/parse", "internal/pg"},
	"proxy/auth":               {"proxy/internal/restrict", "plans", "wire", "internal/bearer", "internal/fair", "internal/pg"},
	"proxy/wipe":               {"plans", "wire", "internal/pg"},
	"broker":                   {"broker/...", "mesh", "wire", "internal/bearer", "internal/netconn", "internal/fair", "internal/findings", "internal/httpkit", "internal/multiplex", "internal/obs", "internal/small", "internal/spool", "internal/tracing", "internal/kafkawire"},
	"broker/store": {
		"internal/parse", "broker/internal/idlepoll", "broker/internal/dbwork", "broker/internal/dedup", "broker/internal/jobid",
		"broker/internal/joblist", "broker/internal/lease", "broker/seal", "broker/segment", "wire", "internal/movewire", "internal/pg",
		"broker/internal/kafka/coordinator", "internal/kafkawire", "internal/fair",
	},
	"broker/groupcommit": {
		"broker/internal/dbwork", "broker/internal/dedup", "broker/internal/lanes", "broker/store", "broker/segment",
		"wire", "internal/fair", "internal/kafkawire", "internal/pg", "internal/tracing",
	},
	"broker/segment": {},
	"broker/seal":    {},
	"broker/park":    {"internal/small", "internal/fair"},
	"broker/janitor": {"broker/store", "internal/pg"},

	"proxy": {
		"proxy/...", "plans", "quota/...", "wire", "internal/controlplane/audit", "internal/controlplane/schedule",
		"internal/netconn", "internal/controlplane/demand", "internal/controlplane/refusals", "internal/fair", "internal/httpkit",
		"internal/findings", "internal/obs", "internal/parse", "internal/tracing", "internal/kafkawire", "internal/usagewire",
	},
	"proxy/cells": {
		"proxy/internal/upstream", "plans", "quota", "wire", "internal/httpkit", "internal/kafkawire", "internal/usagewire", "internal/movewire",
	},
	"proxy/internal/usage": {
		"proxy/cells", "proxy/internal/capacity", "plans", "quota", "quota/meter", "wire", "internal/controlplane/audit",
		"internal/epoch", "internal/kafkawire", "internal/usagewire",
	},
	"proxy/control": {
		"internal/bearer", "internal/guessable", "proxy", "proxy/auth", "proxy/cells", "proxy/login", "plans", "quota", "quota/meter", "wire",
		"internal/controlplane/audit", "internal/controlplane/billing/...", "internal/controlplane/demand", "internal/movewire",
		"internal/controlplane/payment", "internal/controlplane/refusals", "internal/controlplane/eventtext",
		"internal/controlplane/monitor", "internal/controlplane/webhook", "internal/dnsname", "internal/findings",
		"internal/keyrules", "internal/controlplane/move", "internal/parse", "internal/pg", "internal/fair",
	},

	"broker/internal/ephemeral": {"broker/internal/httpapi", "broker/store", "internal/httpkit", "internal/netconn", "wire", "internal/fair"},

	"broker/internal/authn":     {"broker/store", "internal/bearer", "internal/fair", "wire"},
	"broker/internal/statcache": {"broker/internal/httpapi", "internal/fair", "internal/httpkit", "wire"},
	"broker/internal/dbwork":    {"internal/fair", "internal/pg"},
	"broker/internal/httpapi": {
		"broker/internal/dbwork", "broker/internal/authn", "internal/fair", "internal/httpkit", "internal/netconn", "internal/tracing", "wire",
		"broker/seal",
	},
	"broker/internal/cache": {"broker/park", "broker/segment", "broker/store", "internal/small", "internal/fair"},
	"broker/internal/batch": {
		"broker/internal/dbwork", "broker/internal/lanes", "broker/store", "internal/fair", "internal/netconn", "internal/pg",
		"internal/tracing", "wire",
	},
	"broker/internal/lease":    {"internal/fair"},
	"broker/internal/idlepoll": {},
	"broker/internal/dedup":    {"broker/segment"},

	"broker/internal/dedupindex": {
		"broker/groupcommit", "broker/internal/dbwork", "broker/internal/dedup", "broker/store",
		"internal/fair", "internal/wait",
	},

	"broker/internal/jobid":   {"broker/segment", "wire"},
	"broker/internal/joblist": {"wire"},
	"broker/internal/extend": {
		"broker/internal/batch", "broker/internal/dbwork", "broker/internal/lease", "internal/fair", "internal/tracing", "wire",
	},
	"broker/internal/payload": {"broker/seal", "broker/segment", "broker/store", "wire"},
	"broker/internal/kv": {
		"broker/internal/dbwork", "broker/internal/httpapi", "broker/store", "internal/fair", "internal/netconn", "internal/pg", "wire",
	},
	"broker/internal/lanes":    {},
	"broker/internal/hint":     {"broker/groupcommit", "broker/store", "mesh"},
	"broker/internal/activity": {"broker/internal/idlepoll", "broker/store"},
	"broker/internal/history":  {"broker/internal/dbwork", "broker/park", "broker/store", "internal/httpkit", "wire", "internal/fair"},
	"broker/internal/streams":  {"broker/internal/httpapi", "broker/internal/payload", "broker/seal", "broker/segment", "broker/store", "internal/httpkit", "wire"},
	"broker/internal/timers": {
		"broker/internal/jobid", "broker/groupcommit", "broker/internal/authn", "broker/internal/batch",
		"broker/internal/dbwork", "broker/internal/httpapi", "broker/internal/payload", "broker/seal", "broker/segment", "broker/store",
		"internal/fair", "internal/httpkit", "internal/pg", "wire",
	},
	"broker/internal/stats": {
		"broker/internal/history", "broker/internal/httpapi", "broker/internal/manage", "broker/seal", "broker/segment",
		"broker/store", "internal/httpkit", "wire",
	},
	"broker/internal/dlq": {
		"broker/internal/dbwork", "broker/internal/dedup", "broker/groupcommit", "broker/internal/authn",
		"broker/internal/batch", "broker/internal/cache", "broker/internal/hint", "broker/internal/httpapi", "broker/internal/payload",
		"broker/seal", "broker/segment", "broker/store", "internal/httpkit", "wire",
	},
	"broker/internal/browse": {
		"broker/seal", "broker/internal/cache", "broker/internal/dlq", "broker/internal/httpapi",
		"broker/internal/joblist", "broker/internal/payload", "broker/segment", "broker/store", "wire",
	},
	"broker/internal/manage": {
		"internal/parse", "broker/internal/activity", "broker/internal/httpapi", "broker/seal", "broker/store", "wire",
		"broker/internal/kafka/coordinator", "internal/kafkawire", "internal/pg", "internal/usagewire",
	},

	"broker/internal/jobactions": {"broker/internal/dlq", "broker/internal/httpapi", "broker/internal/jobid", "broker/segment", "broker/store", "wire"},

	"internal/epoch":     {},
	"internal/kafkawire": {"wire", "internal/epoch"},
	"proxy/internal/kafka": {
		"proxy/internal/restrict", "proxy/internal/capacity", "proxy/internal/edge", "plans", "quota", "wire",
		"internal/kafkawire", "internal/netconn", "internal/fair",
	},
	"broker/internal/kafka": {
		"broker/groupcommit", "broker/internal/authn", "broker/internal/batch", "broker/internal/dbwork",
		"broker/internal/httpapi", "broker/internal/kafka/coordinator", "broker/segment", "broker/store", "internal/fair", "internal/httpkit",
		"internal/kafkawire", "internal/netconn", "wire",
	},
	"broker/internal/kafka/coordinator": {"internal/kafkawire"},

	"broker/internal/changefeed": {"broker/internal/httpapi", "broker/store"},
	"broker/internal/transfer": {
		"broker/internal/httpapi", "broker/internal/spooling", "broker/seal", "broker/store", "internal/movewire",
		"wire", "internal/kafkawire",
	},
	"broker/internal/copyguard": {"internal/pg", "wire"},
	"broker/internal/dbhealth":  {"wire"},
	"broker/internal/spooling": {
		"broker/groupcommit", "broker/internal/authn", "broker/internal/dbwork", "broker/internal/hint",
		"broker/internal/payload", "broker/seal", "broker/segment", "broker/store", "internal/fair", "internal/spool", "wire",
	},
	"broker/internal/maintenance": {"broker/internal/httpapi", "broker/store", "wire"},

	"mesh":          {"internal/textfile"},
	"tls":           {"internal/controlplane/certstore", "internal/datadir", "internal/dns01", "internal/textfile"},
	"dashboard":     {"internal/webfiles"},
	"migrations":    {},
	"cmd/queengate": {"..."},
	"engine":        {"broker", "client", "internal/cell", "internal/pg"},
	"internal/cell": {
		"broker", "broker/seal", "broker/segment", "broker/store", "internal/datadir", "internal/epoch", "internal/pg", "internal/spool",
		"migrations",
	},
	"cmd/queenctl":   {"cmd/queenctl/...", "client/...", "wire", "internal/controlplane/billing/money", "internal/datadir", "internal/keyrules", "internal/parse", "internal/textfile", "internal/version"},
	"client/control": {"wire"},
	// Tests only: they hold the files for operators against the program.
	"deploy": {"..."},

	// Helpers for the tests of applications.
	"client/clienttest": {"client", "wire"},
	"engine/enginetest": {"client", "engine", "internal/temppg"},
	"internal/temppg":   {"internal/datadir", "internal/embedpg", "internal/pg", "migrations"},

	// It prints the OpenAPI documents for the manual's build.
	"proxy/control/internal/printopenapi": {"proxy/control", "wire"},

	"cmd/queengate/internal/config": {"..."},

	"cmd/queenctl/internal/limittext": {"wire", "internal/parse"},
	"cmd/queenctl/internal/manifest": {
		"cmd/queenctl/internal/...", "client/...", "wire", "internal/controlplane/billing/money",
		"internal/bearer", "internal/cronexpr", "internal/keyrules", "internal/parse",
	},
	"cmd/queenctl/internal/worker":   {"client", "wire"},
	"cmd/queenctl/internal/yamlfile": {"internal/parse"},

	// Both sides verify signed tokens; what a token allows is each side's own business.
	"internal/bearer": {"internal/fair", "internal/parse"},
	// Both sides share what is scarce among tenants.
	"internal/fair":                       {},
	"internal/conf":                       {"internal/parse", "internal/textfile"},
	"internal/parse":                      {},
	"internal/controlplane/demand":        {"internal/pg", "plans", "quota", "wire", "internal/fair"},
	"internal/controlplane/audit":         {"internal/epoch", "internal/pg", "internal/datadir"},
	"internal/controlplane/billing":       {"internal/controlplane/billing/money", "wire"},
	"internal/controlplane/billing/money": {"wire"},
	"internal/controlplane/payment":       {"internal/keyring"},
	"internal/controlplane/refusals":      {"internal/pg", "plans", "wire", "internal/fair"},
	"internal/sdkfiles":                   {"wire", "internal/version"},
	"internal/version":                    {},
	"internal/textfile":                   {},
	"internal/webfiles":                   {},
	"internal/manual":                     {"internal/webfiles"},
	"internal/run":                        {},
	"internal/metric":                     {},
	"internal/poison":                     {},
	"internal/wait":                       {},
	"internal/testkit":                    {},
	"internal/obs":                        {"internal/version"},
	"internal/memory":                     {},
	"internal/small":                      {},
	"internal/testkit/hangups":            {"internal/netconn"},
	"internal/testkit/benchdata":          {},
	"internal/spool":                      {"internal/datadir"},
	"internal/controlplane/certstore":     {"internal/pg", "internal/keyring"},
	"internal/keyrules":                   {"wire"},
	"internal/cronexpr":                   {"wire"},
	"internal/keyring":                    {},
	"internal/controlplane/schedule":      {"internal/pg", "plans", "wire", "internal/cronexpr", "internal/fair", "internal/keyring"},
	"internal/controlplane/webhook":       {"internal/pg", "wire", "internal/bearer", "internal/keyring", "internal/controlplane/eventtext"},
	"internal/controlplane/monitor":       {"internal/pg", "plans", "wire", "internal/findings", "internal/controlplane/eventtext", "internal/usagewire"},
	"internal/findings":                   {"wire"},
	"internal/controlplane/eventtext":     {"internal/findings", "plans", "wire"},
	"internal/controlplane/mail":          {"internal/controlplane/eventtext", "internal/findings", "internal/keyring", "internal/mailer", "internal/pg", "wire"},
	"internal/guessable":                  {},
	"internal/mailer":                     {"internal/parse"},
	"internal/testkit/dnstest":            {"internal/dnsname", "internal/testkit", "internal/rfc2136"},
	"internal/dnscache":                   {},
	"internal/databaseid":                 {},
	"internal/lineage":                    {},
	"internal/controlplane/presence":      {"internal/cellclient", "internal/datadir", "internal/pg", "plans"},
	"internal/controlplane/rehearsal": {
		"broker", "broker/seal", "broker/segment", "broker/store", "internal/controlplane/reconcile", "internal/controlplane/secrets",
		"internal/keyring", "internal/pg", "wire",
	},
	"internal/controlplane/secrets": {"internal/keyring", "internal/pg"},
	"internal/dbfault":              {},
	"internal/dnsname":              {},
	"internal/rfc2136":              {},
	"internal/dns01":                {"internal/rfc2136"},
	"internal/datadir":              {"internal/textfile"},
	"internal/embedpg":              {"internal/datadir"},
	"internal/tracing":              {"internal/fair"},
	"internal/netconn":              {"wire", "internal/netconn/rawio"},
	"internal/netconn/rawio":        {},
	"internal/multiplex":            {},
	"internal/httpkit":              {"wire", "internal/netconn", "internal/obs", "internal/tracing"},
	"internal/pg":                   {"internal/textfile", "wire", "internal/netconn/rawio", "internal/datadir", "internal/parse"},
	"internal/testkit/redistest":    {"internal/testkit"},
	"internal/testkit/pgtest":       {"migrations", "internal/pg", "internal/embedpg", "internal/testkit"},
	"internal/controlplane/reconcile": {
		"internal/epoch", "internal/kafkawire", "wire", "internal/controlplane/presence", "internal/cellclient", "internal/movewire",
	},
	"internal/cellclient":               {"wire"},
	"internal/controlplane/clone":       {"broker/seal", "broker/segment", "internal/movewire"},
	"internal/controlplane/exportcheck": {"broker/seal", "broker/segment", "internal/movewire"},
	"internal/controlplane/move": {
		"internal/pg", "internal/controlplane/presence", "internal/cellclient", "internal/movewire", "plans", "wire",
	},
	"internal/movewire":  {},
	"internal/usagewire": {},
	// It writes what a control plane would, so it stands on the same ground.
	"internal/controlplane/bootstrap": {"plans", "proxy/auth", "internal/conf", "internal/parse", "internal/pg"},
	// These start and measure the whole system; no other package may import them.
	"internal/testkit/launch": {"internal/testkit"},
	"internal/testkit/stack":  {"internal/testkit/...", "internal/datadir", "migrations"},
	"test/bench":              {"..."},
	"test/bench/pipeline":     {"client"},
	"test/pictures":           {"internal/controlplane/demand", "plans", "quota", "wire"},
	"test/e2e":                {"..."},
	"test/e2e/contract":       {"..."},
	"test/arch":               {},

	"test/openapi/withpostgres":  {"internal/testkit/pgtest"},
	"internal/testkit/apitest":   {},
	"internal/testkit/changelog": {},
	"internal/testkit/cputime":   {},
	"internal/testkit/seeded":    {},
	"internal/testkit/smtptest":  {},
	"internal/testkit/volume":    {},
	"internal/testkit/zsh":       {},
	"internal/testkit/steady":    {"internal/testkit"},
	"internal/testkit/routetest": {"internal/testkit", "internal/testkit/apitest", "wire"},
	"internal/testkit/tokentest": {"wire"},
	"internal/testkit/sdkdriver": {"internal/testkit/launch"},
	"sdk/conformance":            {"..."},
	"sdk/conformance/godriver":   {"client", "wire"},
}

// basics may be imported by every package of the server. They import nothing of this module.
var basics = []string{
	"internal/databaseid", "internal/dbfault", "internal/dnscache", "internal/lineage", "internal/metric", "internal/poison", "internal/wait",
}

// walls are the arrows that must not exist even by a detour, with their reasons.
var walls = []struct {
	from, to, reason string
}{
	{"broker", "proxy", "a broker decides nothing about plans: it meets the gateway in wire and over HTTP only"},
	{"broker", "quota", "a broker counts nothing against a plan but the caps in the gateway's token"},
	{"broker", "plans", "a broker knows tenants only from the gateway's token"},
	{"proxy", "broker", "the gateway meets a broker in wire and over HTTP only"},
	{"proxy", "migrations", "only cmd brings a schema up to date"},
	{"broker", "migrations", "only cmd brings a schema up to date"},
	{"proxy", "tls", "the data path takes listeners: where certificates come from is the command's business"},
	{"client", "internal", "users of the SDK must not pull in our server"},
}

func within(path string, rules []string) bool {
	return slices.ContainsFunc(rules, func(r string) bool {
		tree, ok := strings.CutSuffix(r, "...")
		return r == path || ok && strings.HasPrefix(path+"/", tree)
	})
}

func TestImportsFollowTheArrows(t *testing.T) {
	t.Parallel()
	for _, p := range list(t) {
		rules, known := mayImport[p.short()]
		if !known {
			t.Errorf("%s has no line in mayImport: say what it may import", p.short())
			continue
		}
		for _, imp := range p.Imports {
			path, ours := strings.CutPrefix(imp, module+"/")
			if ours && !within(path, rules) && !slices.Contains(basics, path) {
				t.Errorf("%s imports %s, which is not among %v", p.short(), path, rules)
			}
		}
	}
}

func TestWallsHoldAgainstDetours(t *testing.T) {
	t.Parallel()
	imports := map[string][]string{}
	for _, p := range list(t) {
		for _, imp := range p.Imports {
			if path, ours := strings.CutPrefix(imp, module+"/"); ours {
				imports[p.short()] = append(imports[p.short()], path)
			}
		}
	}
	var reach func(from string, seen map[string]bool)
	reach = func(from string, seen map[string]bool) {
		for _, to := range imports[from] {
			if !seen[to] {
				seen[to] = true
				reach(to, seen)
			}
		}
	}
	for _, w := range walls {
		for from := range imports {
			if !within(from, []string{w.from + "/..."}) {
				continue
			}
			seen := map[string]bool{}
			reach(from, seen)
			for to := range seen {
				if within(to, []string{w.to + "/..."}) {
					t.Errorf("%s reaches %s: %s", from, to, w.reason)
				}
			}
		}
	}
}

func TestLibrariesImportNoFeature(t *testing.T) {
	t.Parallel()
	// internal/cell assembles a broker for both the command and the embedded engine.
	features := []string{"internal/controlplane/...", "internal/cell", "proxy/...", "broker/...", "quota/..."}
	for _, p := range list(t) {
		if !strings.HasPrefix(p.short(), "internal/") || within(p.short(), features) {
			continue
		}
		for _, dep := range p.Deps {
			if path, ours := strings.CutPrefix(dep, module+"/"); ours && within(path, features) {
				t.Errorf("the library %s depends on %s; a feature belongs in internal/controlplane", p.short(), path)
			}
		}
	}
}

func TestPropertyTestsAreSeeded(t *testing.T) {
	t.Parallel()
	for _, p := range list(t) {
		imports := slices.Concat(p.TestImports, p.XTestImports)
		if slices.Contains(imports, "pgregory.net/rapid") && !slices.Contains(imports, module+"/internal/testkit/seeded") {
			t.Errorf("the tests of %s use rapid, so they must import internal/testkit/seeded", p.short())
		}
	}
}

// TestOnlyStoresSpeakToPostgres keeps SQL where it is read: beside the stores and in the packages made for it.
func TestOnlyStoresSpeakToPostgres(t *testing.T) {
	t.Parallel()
	may := []string{
		"broker/internal/copyguard", "broker/internal/dedupindex", "internal/controlplane/presence", "internal/controlplane/rehearsal",
		"internal/controlplane/secrets", "internal/temppg",
		"internal/pg", "internal/cell", "internal/testkit/pgtest", "internal/embedpg", "internal/controlplane/bootstrap", "test/bench", "test/e2e", "migrations",
		"test/pictures",
		"broker/store", "broker/internal/browse", "broker/internal/changefeed", "broker/internal/timers", "broker/internal/manage", "broker/internal/jobactions", "broker/internal/kafka", "plans", "tls", "internal/controlplane/certstore", "internal/controlplane/mail", "internal/controlplane/monitor", "internal/controlplane/webhook", "quota/meter", "proxy/auth", "proxy/control", "proxy/login", "proxy/wipe", "cmd/queengate",
		"internal/controlplane/audit", "internal/controlplane/billing", "internal/controlplane/demand", "internal/controlplane/refusals", "internal/controlplane/reconcile", "internal/controlplane/move", "internal/controlplane/schedule",
	}
	for _, p := range list(t) {
		for _, imp := range p.Imports {
			if strings.HasPrefix(imp, "github.com/jackc/pgx") && !slices.Contains(may, p.short()) {
				t.Errorf("%s imports %s: SQL belongs to the stores (%v)", p.short(), imp, may)
			}
		}
	}
}

func TestEveryPackageSaysOnceWhatItIs(t *testing.T) {
	t.Parallel()
	for _, p := range list(t) {
		var commented []string
		for _, file := range p.GoFiles {
			f, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, file), nil, parser.ParseComments|parser.PackageClauseOnly)
			if err != nil {
				t.Fatal(err)
			}
			if f.Doc != nil {
				commented = append(commented, file)
			}
		}
		if len(commented) != 1 && len(p.GoFiles) > 0 {
			t.Errorf("%s has its package comment in %v, want exactly one file", p.short(), commented)
		}
	}
}

func TestNoBinaryLinksTheTestingPackage(t *testing.T) {
	t.Parallel()
	out, err := exec.Command("go", "list", "-e", "-deps", module+"/cmd/...").Output()
	if err != nil {
		t.Fatal(err)
	}
	deps := strings.Fields(string(out))
	if !slices.Contains(deps, module+"/wire") {
		t.Fatalf("go list -deps tells nothing of use: %d packages", len(deps))
	}
	for _, bad := range []string{"testing", module + "/internal/testkit/pgtest", module + "/internal/testkit/redistest", module + "/internal/testkit/launch"} {
		if slices.Contains(deps, bad) {
			t.Errorf("a binary links %s: test flags and test code do not belong there", bad)
		}
	}
}
