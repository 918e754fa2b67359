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
	"broker": {
		"broker/...", "broker/internal/small", "broker/spool", "internal/credentials/bearer", "internal/fair", "internal/findings",
		"internal/network/httpkit", "internal/network/multiplex", "internal/network/netconn", "internal/protocol/kafkawire",
		"internal/telemetry/obs", "internal/telemetry/tracing", "wire",
	},
	"broker/cell": {
		"broker", "broker/seal", "broker/segment", "broker/spool", "broker/store", "internal/datadir", "internal/pg", "internal/protocol/epoch",
		"migrations",
	},
	"broker/groupcommit": {
		"broker/internal/dbwork", "broker/internal/dedup", "broker/internal/lanes", "broker/segment", "broker/store", "internal/fair",
		"internal/pg", "internal/protocol/kafkawire", "internal/telemetry/tracing", "wire",
	},
	"broker/internal/activity": {"broker/internal/idlepoll", "broker/store"},
	"broker/internal/authn":    {"broker/store", "internal/credentials/bearer", "internal/fair", "wire"},
	"broker/internal/batch": {
		"broker/internal/dbwork", "broker/internal/lanes", "broker/store", "internal/fair", "internal/network/netconn", "internal/pg",
		"internal/telemetry/tracing", "wire",
	},
	"broker/internal/browse": {
		"broker/internal/cache", "broker/internal/dlq", "broker/internal/httpapi", "broker/internal/joblist", "broker/internal/payload",
		"broker/seal", "broker/segment", "broker/store", "wire",
	},
	"broker/internal/cache":      {"broker/internal/small", "broker/park", "broker/segment", "broker/store", "internal/fair"},
	"broker/internal/changefeed": {"broker/internal/httpapi", "broker/store"},
	"broker/internal/copyguard":  {"internal/pg", "wire"},
	"broker/internal/dbhealth":   {"wire"},
	"broker/internal/dbwork":     {"internal/fair", "internal/pg"},
	"broker/internal/dedup":      {"broker/segment"},
	"broker/internal/dedupindex": {
		"broker/groupcommit", "broker/internal/dbwork", "broker/internal/dedup", "broker/store", "internal/fair", "internal/wait",
	},
	"broker/internal/dlq": {
		"broker/groupcommit", "broker/internal/authn", "broker/internal/batch", "broker/internal/cache", "broker/internal/dbwork",
		"broker/internal/dedup", "broker/internal/hint", "broker/internal/httpapi", "broker/internal/payload", "broker/seal", "broker/segment",
		"broker/store", "internal/network/httpkit", "wire",
	},
	"broker/internal/ephemeral": {
		"broker/internal/httpapi", "broker/store", "internal/fair", "internal/network/httpkit", "internal/network/netconn", "wire",
	},
	"broker/internal/extend": {
		"broker/internal/batch", "broker/internal/dbwork", "broker/internal/lease", "internal/fair", "internal/telemetry/tracing", "wire",
	},
	"broker/internal/hint": {"broker/groupcommit", "broker/mesh", "broker/store"},
	"broker/internal/history": {
		"broker/internal/dbwork", "broker/park", "broker/store", "internal/fair", "internal/network/httpkit", "wire",
	},
	"broker/internal/httpapi": {
		"broker/internal/authn", "broker/internal/dbwork", "broker/seal", "internal/fair", "internal/network/httpkit",
		"internal/network/netconn", "internal/telemetry/tracing", "wire",
	},
	"broker/internal/idlepoll": {},
	"broker/internal/jobactions": {
		"broker/internal/dlq", "broker/internal/httpapi", "broker/internal/jobid", "broker/segment", "broker/store", "wire",
	},
	"broker/internal/jobid":   {"broker/segment", "wire"},
	"broker/internal/joblist": {"wire"},
	"broker/internal/kafka": {
		"broker/groupcommit", "broker/internal/authn", "broker/internal/batch", "broker/internal/dbwork", "broker/internal/httpapi",
		"broker/internal/kafka/coordinator", "broker/segment", "broker/store", "internal/fair", "internal/network/httpkit",
		"internal/network/netconn", "internal/protocol/kafkawire", "wire",
	},
	"broker/internal/kafka/coordinator": {"internal/protocol/kafkawire"},
	"broker/internal/kv": {
		"broker/internal/dbwork", "broker/internal/httpapi", "broker/store", "internal/fair", "internal/network/netconn", "internal/pg", "wire",
	},
	"broker/internal/lanes":       {},
	"broker/internal/lease":       {"internal/fair"},
	"broker/internal/maintenance": {"broker/internal/httpapi", "broker/store", "wire"},
	"broker/internal/manage": {
		"broker/internal/activity", "broker/internal/httpapi", "broker/internal/kafka/coordinator", "broker/seal", "broker/store",
		"internal/pg", "internal/protocol/kafkawire", "internal/protocol/usagewire", "internal/settings/parse", "wire",
	},
	"broker/internal/payload": {"broker/seal", "broker/segment", "broker/store", "wire"},
	"broker/internal/small":   {},
	"broker/internal/spooling": {
		"broker/groupcommit", "broker/internal/authn", "broker/internal/dbwork", "broker/internal/hint", "broker/internal/payload",
		"broker/seal", "broker/segment", "broker/spool", "broker/store", "internal/fair", "wire",
	},
	"broker/internal/statcache": {"broker/internal/httpapi", "internal/fair", "internal/network/httpkit", "wire"},
	"broker/internal/stats": {
		"broker/internal/history", "broker/internal/httpapi", "broker/internal/manage", "broker/seal", "broker/segment", "broker/store",
		"internal/network/httpkit", "wire",
	},
	"broker/internal/streams": {
		"broker/internal/httpapi", "broker/internal/payload", "broker/seal", "broker/segment", "broker/store", "internal/network/httpkit",
		"wire",
	},
	"broker/internal/timers": {
		"broker/groupcommit", "broker/internal/authn", "broker/internal/batch", "broker/internal/dbwork", "broker/internal/httpapi",
		"broker/internal/jobid", "broker/internal/payload", "broker/seal", "broker/segment", "broker/store", "internal/fair",
		"internal/network/httpkit", "internal/pg", "wire",
	},
	"broker/internal/transfer": {
		"broker/internal/httpapi", "broker/internal/spooling", "broker/seal", "broker/store", "internal/protocol/kafkawire",
		"internal/protocol/movewire", "wire",
	},
	"broker/janitor": {"broker/store", "internal/pg"},
	"broker/mesh":    {"internal/settings/textfile"},
	"broker/park":    {"broker/internal/small", "internal/fair"},
	"broker/seal":    {},
	"broker/segment": {},
	"broker/spool":   {"internal/datadir"},
	"broker/store": {
		"broker/internal/dbwork", "broker/internal/dedup", "broker/internal/idlepoll", "broker/internal/jobid", "broker/internal/joblist",
		"broker/internal/kafka/coordinator", "broker/internal/lease", "broker/seal", "broker/segment", "internal/fair", "internal/pg",
		"internal/protocol/kafkawire", "internal/protocol/movewire", "internal/settings/parse", "wire",
	},

	"client": {"wire"},
	// Helpers for the tests of applications.
	"client/clienttest": {"client", "wire"},
	"client/control":    {"wire"},

	"cmd/queenctl": {
		"client/...", "cmd/queenctl/...", "controlplane/billing/money", "internal/credentials/keyrules", "internal/datadir",
		"internal/settings/parse", "internal/settings/textfile", "internal/version", "wire",
	},
	"cmd/queenctl/internal/limittext": {"internal/settings/parse", "wire"},
	"cmd/queenctl/internal/manifest": {
		"client/...", "cmd/queenctl/internal/...", "controlplane/billing/money", "internal/credentials/bearer", "internal/credentials/keyrules",
		"internal/cronexpr", "internal/settings/parse", "wire",
	},
	"cmd/queenctl/internal/worker":   {"client", "wire"},
	"cmd/queenctl/internal/yamlfile": {"internal/settings/parse"},
	"cmd/queengate":                  {"..."},
	"cmd/queengate/internal/config":  {"..."},
	"cmd/queengate/internal/memory":  {},
	"cmd/queengate/internal/run":     {},

	"controlplane/api": {
		"controlplane/billing/...", "controlplane/eventtext", "controlplane/guessable", "controlplane/login", "controlplane/monitor",
		"controlplane/move", "controlplane/payment", "controlplane/webhook", "internal/credentials/bearer", "internal/credentials/keyrules",
		"internal/fair", "internal/findings", "internal/network/dnsname", "internal/pg", "internal/protocol/movewire",
		"internal/settings/parse", "plans", "proxy", "proxy/audit", "proxy/auth", "proxy/cells", "proxy/demand", "proxy/refusals", "quota",
		"quota/meter", "wire",
	},
	// It prints the OpenAPI documents for the manual's build.
	"controlplane/api/internal/printopenapi": {"controlplane/api", "wire"},
	"controlplane/billing":                   {"controlplane/billing/money", "wire"},
	"controlplane/billing/money":             {"wire"},
	// It writes what a control plane would, so it stands on the same ground.
	"controlplane/bootstrap":  {"internal/pg", "internal/settings/conf", "internal/settings/parse", "plans", "proxy/auth"},
	"controlplane/cellclient": {"wire"},
	"controlplane/eventtext":  {"internal/findings", "plans", "wire"},
	"controlplane/guessable":  {},
	"controlplane/login": {
		"controlplane/eventtext", "controlplane/guessable", "controlplane/mail", "controlplane/mailer", "internal/credentials/bearer",
		"internal/credentials/keyring", "internal/fair", "internal/pg", "internal/settings/parse", "proxy/auth", "wire",
	},
	"controlplane/mail": {
		"controlplane/eventtext", "controlplane/mailer", "internal/credentials/keyring", "internal/findings", "internal/pg", "wire",
	},
	"controlplane/mailer": {"internal/settings/parse"},
	"controlplane/monitor": {
		"controlplane/eventtext", "internal/findings", "internal/pg", "internal/protocol/usagewire", "plans", "wire",
	},
	"controlplane/move": {
		"controlplane/cellclient", "controlplane/restore/presence", "internal/pg", "internal/protocol/movewire", "plans", "wire",
	},
	"controlplane/move/clone":       {"broker/seal", "broker/segment", "internal/protocol/movewire"},
	"controlplane/move/exportcheck": {"broker/seal", "broker/segment", "internal/protocol/movewire"},
	"controlplane/payment":          {"internal/credentials/keyring"},
	"controlplane/restore/presence": {"controlplane/cellclient", "internal/datadir", "internal/pg", "plans"},
	"controlplane/restore/reconcile": {
		"controlplane/cellclient", "controlplane/restore/presence", "internal/protocol/epoch", "internal/protocol/kafkawire",
		"internal/protocol/movewire", "wire",
	},
	"controlplane/restore/rehearsal": {
		"broker", "broker/seal", "broker/segment", "broker/store", "controlplane/restore/reconcile", "controlplane/secrets",
		"internal/credentials/keyring", "internal/pg", "wire",
	},
	"controlplane/secrets": {"internal/credentials/keyring", "internal/pg"},
	"controlplane/webhook": {
		"controlplane/eventtext", "internal/credentials/bearer", "internal/credentials/keyring", "internal/pg", "wire",
	},
	"controlplane/wipe": {"internal/pg", "plans", "wire"},

	"dashboard":          {"dashboard/webfiles"},
	"dashboard/manual":   {"dashboard/webfiles"},
	"dashboard/sdkfiles": {"internal/version", "wire"},
	"dashboard/webfiles": {},

	// Tests only: they hold the files for operators against the program.
	"deploy": {"..."},

	"engine":            {"broker", "broker/cell", "client", "internal/pg"},
	"engine/enginetest": {"client", "engine", "internal/temppg"},

	// Both sides verify signed tokens; what a token allows is each side's own business.
	"internal/credentials/bearer":   {"internal/fair", "internal/settings/parse"},
	"internal/credentials/keyring":  {},
	"internal/credentials/keyrules": {"wire"},
	"internal/cronexpr":             {"wire"},
	"internal/datadir":              {"internal/settings/textfile"},
	// Both sides share what is scarce among tenants.
	"internal/fair":                  {},
	"internal/findings":              {"wire"},
	"internal/network/dnscache":      {},
	"internal/network/dnsname":       {},
	"internal/network/httpkit":       {"internal/network/netconn", "internal/telemetry/obs", "internal/telemetry/tracing", "wire"},
	"internal/network/multiplex":     {},
	"internal/network/netconn":       {"internal/network/netconn/rawio", "wire"},
	"internal/network/netconn/rawio": {},
	"internal/pg": {
		"internal/datadir", "internal/network/netconn/rawio", "internal/settings/parse", "internal/settings/textfile", "wire",
	},
	"internal/pg/embedpg":          {"internal/datadir"},
	"internal/poison":              {},
	"internal/protocol/databaseid": {},
	"internal/protocol/dbfault":    {},
	"internal/protocol/epoch":      {},
	"internal/protocol/kafkawire":  {"internal/protocol/epoch", "wire"},
	"internal/protocol/lineage":    {},
	"internal/protocol/movewire":   {},
	"internal/protocol/usagewire":  {},
	"internal/settings/conf":       {"internal/settings/parse", "internal/settings/textfile"},
	"internal/settings/parse":      {},
	"internal/settings/textfile":   {},
	"internal/telemetry/metric":    {},
	"internal/telemetry/obs":       {"internal/version"},
	"internal/telemetry/tracing":   {"internal/fair"},
	"internal/temppg":              {"internal/datadir", "internal/pg", "internal/pg/embedpg", "migrations"},
	"internal/testkit":             {},
	"internal/testkit/apitest":     {},
	"internal/testkit/benchdata":   {},
	"internal/testkit/changelog":   {},
	"internal/testkit/cputime":     {},
	"internal/testkit/dnstest":     {"internal/network/dnsname", "internal/testkit", "tls/rfc2136"},
	"internal/testkit/hangups":     {"internal/network/netconn"},
	"internal/testkit/launch":      {"internal/testkit"},
	"internal/testkit/pgtest":      {"internal/pg", "internal/pg/embedpg", "internal/testkit", "migrations"},
	"internal/testkit/redistest":   {"internal/testkit"},
	"internal/testkit/routetest":   {"internal/testkit", "internal/testkit/apitest", "wire"},
	"internal/testkit/sdkdriver":   {"internal/testkit/launch"},
	"internal/testkit/seeded":      {},
	"internal/testkit/smtptest":    {},
	"internal/testkit/stack":       {"internal/datadir", "internal/testkit/...", "migrations"},
	"internal/testkit/steady":      {"internal/testkit"},
	"internal/testkit/tokentest":   {"wire"},
	"internal/testkit/volume":      {},
	"internal/testkit/zsh":         {},
	"internal/version":             {},
	"internal/wait":                {},

	"migrations": {},

	// The last-known-good file is in the data folder.
	"plans": {"internal/datadir", "internal/pg", "wire"},

	"proxy": {
		"internal/fair", "internal/findings", "internal/network/httpkit", "internal/network/netconn", "internal/protocol/kafkawire",
		"internal/protocol/usagewire", "internal/settings/parse", "internal/telemetry/obs", "internal/telemetry/tracing", "plans", "proxy/...",
		"proxy/audit", "proxy/demand", "proxy/refusals", "proxy/schedule", "quota/...", "wire",
	},
	"proxy/audit": {"internal/datadir", "internal/pg", "internal/protocol/epoch"},
	"proxy/auth": {
		"internal/credentials/bearer", "internal/fair", "internal/pg", "plans", "proxy/internal/restrict", "wire",
	},
	"proxy/cells": {
		"internal/network/httpkit", "internal/protocol/kafkawire", "internal/protocol/movewire", "internal/protocol/usagewire", "plans",
		"proxy/internal/upstream", "quota", "wire",
	},
	"proxy/demand":            {"internal/fair", "internal/pg", "plans", "quota", "wire"},
	"proxy/internal/capacity": {"internal/fair", "plans", "proxy/demand", "wire"},
	"proxy/internal/edge":     {"internal/fair", "internal/network/netconn", "wire"},
	"proxy/internal/kafka": {
		"internal/fair", "internal/network/netconn", "internal/protocol/kafkawire", "plans", "proxy/internal/capacity", "proxy/internal/edge",
		"proxy/internal/restrict", "quota", "wire",
	},
	"proxy/internal/longpoll": {"internal/network/netconn", "plans", "proxy/internal/edge", "proxy/internal/upstream", "wire"},
	"proxy/internal/restrict": {"wire"},
	"proxy/internal/upstream": {
		"internal/fair", "internal/network/httpkit", "internal/network/multiplex", "internal/network/netconn", "internal/telemetry/tracing",
		"plans", "wire",
	},
	"proxy/internal/usage": {
		"internal/protocol/epoch", "internal/protocol/kafkawire", "internal/protocol/usagewire", "plans", "proxy/audit", "proxy/cells",
		"proxy/internal/capacity", "quota", "quota/meter", "wire",
	},
	"proxy/refusals": {"internal/fair", "internal/pg", "plans", "wire"},
	"proxy/schedule": {
		"internal/credentials/keyring", "internal/cronexpr", "internal/fair", "internal/pg", "plans", "wire",
	},

	"quota":                    {"internal/fair", "plans", "quota/...", "wire"},
	"quota/internal/decide":    {"quota/internal/limit"},
	"quota/internal/limit":     {"plans", "quota/meter", "wire"},
	"quota/internal/monthly":   {"quota/internal/limit", "quota/meter"},
	"quota/internal/redispipe": {"quota/internal/decide"},
	"quota/internal/waitlist":  {"quota/internal/limit"},
	// Unsaved usage is in a file.
	"quota/meter": {"broker/spool", "internal/datadir", "internal/pg", "internal/version"},

	"sdk/conformance":          {"..."},
	"sdk/conformance/godriver": {"client", "wire"},

	"test/arch":                 {},
	"test/bench":                {"..."},
	"test/bench/pipeline":       {"client"},
	"test/e2e":                  {"..."},
	"test/e2e/contract":         {"..."},
	"test/openapi/withpostgres": {"internal/testkit/pgtest"},
	"test/pictures":             {"plans", "proxy/demand", "quota", "wire"},

	"tls":           {"internal/datadir", "internal/settings/textfile", "tls/certstore", "tls/dns01"},
	"tls/certstore": {"internal/credentials/keyring", "internal/pg"},
	"tls/dns01":     {"tls/rfc2136"},
	"tls/rfc2136":   {},

	"wire": {},
}

// basics may be imported by every package of the server. They import nothing of this module.
var basics = []string{
	"internal/protocol/databaseid", "internal/protocol/dbfault", "internal/network/dnscache", "internal/protocol/lineage",
	"internal/telemetry/metric", "internal/poison", "internal/wait",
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
			migrates := from == "broker/cell" && w.to == "migrations" // it assembles a broker for the command and the embedded engine
			if migrates || !within(from, []string{w.from + "/..."}) {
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
	features := []string{"controlplane/...", "proxy/...", "broker/...", "quota/..."}
	for _, p := range list(t) {
		if !strings.HasPrefix(p.short(), "internal/") {
			continue
		}
		for _, dep := range p.Deps {
			if path, ours := strings.CutPrefix(dep, module+"/"); ours && within(path, features) {
				t.Errorf("the library %s depends on %s; a feature belongs in its server or in controlplane", p.short(), path)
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
		"broker/cell", "broker/internal/browse", "broker/internal/changefeed", "broker/internal/copyguard", "broker/internal/dedupindex",
		"broker/internal/jobactions", "broker/internal/kafka", "broker/internal/manage", "broker/internal/timers", "broker/store",
		"cmd/queengate", "controlplane/api", "controlplane/billing", "controlplane/bootstrap", "controlplane/login", "controlplane/mail",
		"controlplane/monitor", "controlplane/move", "controlplane/restore/presence", "controlplane/restore/reconcile",
		"controlplane/restore/rehearsal", "controlplane/secrets", "controlplane/webhook", "controlplane/wipe", "internal/pg",
		"internal/pg/embedpg", "internal/temppg", "internal/testkit/pgtest", "migrations", "plans", "proxy/audit", "proxy/auth", "proxy/demand",
		"proxy/refusals", "proxy/schedule", "quota/meter", "test/bench", "test/e2e", "test/pictures", "tls", "tls/certstore",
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
