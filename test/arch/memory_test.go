package arch

import (
	"go/ast"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

var serverPackages = []string{
	"broker/...", "cmd/queengate/...", "controlplane/...", "dashboard/...", "engine", "internal/...", "plans", "proxy/...", "quota/...",
	"tls/...", "wire",
}

// serverSelectors calls visit with each expression of the form a.b in the server's code, and the nodes that enclose it. The first
// of those is the file, and the second the declaration.
func serverSelectors(t *testing.T, visit func(pkg string, s *ast.SelectorExpr, outer []ast.Node)) {
	parseFiles(t, serverPackages, func(path string, f *ast.File) {
		ast.PreorderStack(f, nil, func(n ast.Node, outer []ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok {
				visit(filepath.Dir(path), s, outer)
			}
			return true
		})
	})
}

// declaredName returns the name of the innermost variable, field or function that nodes declare.
func declaredName(nodes []ast.Node) string {
	for _, n := range slices.Backward(nodes) {
		switch n := n.(type) {
		case *ast.FuncDecl:
			return n.Name.Name
		case *ast.ValueSpec:
			return n.Names[0].Name
		case *ast.Field:
			if len(n.Names) > 0 {
				return n.Names[0].Name
			}
		}
	}
	return ""
}

// borrowedMemory is all code that can reach a request's pooled body, or make a string without copying its bytes.
var borrowedMemory = map[string]string{
	"broker.borrowsBody: wire.OpPush":       "saves a copy of every message; the handler waits for the commit",
	"broker.borrowsBody: kafkawire.Produce": "as push",
	"broker.dispatch":                       "calls OwnBody for all other routes",
	"broker.readOwnRoute":                   "builds a request without a body",
	"broker.serveDashboard":                 "serves static files, the same for everyone",

	"broker/internal/httpapi.NewExchange":       "sets Exchange.Body",
	"broker/internal/httpapi.OwnBody":           "makes it private",
	"broker/internal/httpapi.CopyForBackground": "copies the request",
	"broker/segment.cutText":                    "strings point into an immutable segment, which is never reused",
	"internal/network/httpkit.Close":            "overwrites the request",
	"internal/network/netconn.Detach":           "reads only the body's length",

	"proxy.readBody":     "reads the body into a buffer of the memory budget",
	"proxy.readPayload":  "lends it until serve returns; the gateway's own routes own it",
	"proxy.serveMount":   "mounted handlers own it",
	"proxy.drainRefused": "keeps only a hash",
	"proxy.pollNext":     "discards the body",

	"proxy/internal/kafka.nextRecord": "Kafka produce copies each record into the broker's request",
}

var borrows = regexp.MustCompile(`\.(PostBody|PostArgs|RequestBodyStream|MultipartForm\w*|OwnBody|bodies\.readBody|readAndMeasure|UnsafeReadFrom)$` +
	`|[cC]tx\.(Request|Form\w+)$|\.Request\.\w*Body\w*$|^(fasthttp\.Request|fasthttpadaptor\.\w+|unsafe\.String)$`)

func TestHandlersOwnTheirBytes(t *testing.T) {
	t.Parallel()
	found := map[string]bool{}
	serverSelectors(t, func(pkg string, s *ast.SelectorExpr, outer []ast.Node) {
		function, text := pkg+"."+declaredName(outer[:2]), types.ExprString(s)
		parent, _ := outer[len(outer)-1].(*ast.SelectorExpr)
		switch {
		case function == "broker.borrowsBody" && s.Sel.Name != "Op":
			found[function+": "+text] = true
		case borrows.MatchString(text) && (parent == nil || parent.Sel.Name != "Header"):
			found[function] = true
		}
	})
	wantListed(t, found, borrowedMemory, "borrowedMemory", "uses memory that another tenant's request may reuse: use Exchange.Body or a copy")
}

// notPoisoned is all pooled memory that race builds do not overwrite on release.
var notPoisoned = map[string]string{
	"broker.pushBatches":                       "cleared in every build",
	"broker/groupcommit.batches":               "cleared in every build",
	"broker/groupcommit.waiters":               "holds only a channel",
	"internal/network/netconn/rawio.transfers": "cleared in every build",
	"proxy.pushCounters":                       "cleared in every build",
	"wire.pushScanners":                        "cleared in every build",
	"proxy.gzipReaders":                        "its buffers are private to the library, and Read copies",
	"proxy/internal/kafka.gzipReaders":         "as proxy.gzipReaders",
	"proxy/internal/kafka.lz4Readers":          "as proxy.gzipReaders",
	"proxy/internal/kafka.zstdReaders":         "as proxy.gzipReaders",

	"proxy/demand.hourSums": "cleared in every build",
}

var (
	poisons = regexp.MustCompile(`^poison\.(Bytes|Values|Reader)$|^httpkit\.Poison`)
	poolPut = regexp.MustCompile(`(\w+)(\[.*\])?\.Put$`)
	// libraryRelease matches the calls that fill a library's pool.
	libraryRelease = regexp.MustCompile(`^(fasthttp\.Release|bytebufferpool\.)`)
)

// Every function that returns memory to a pool, or creates a fasthttp server, must also overwrite that memory.
func TestPooledMemoryIsPoisoned(t *testing.T) {
	t.Parallel()
	var pools []string
	releasedBy, poisoning := map[string][]ast.Node{}, map[ast.Node]bool{}
	serverSelectors(t, func(pkg string, s *ast.SelectorExpr, outer []ast.Node) {
		text, function := types.ExprString(s), outer[1]
		_, literal := outer[len(outer)-1].(*ast.CompositeLit)
		switch put := poolPut.FindStringSubmatch(text); {
		case text == "sync.Pool":
			pools = append(pools, pkg+"."+declaredName(outer))
		case libraryRelease.MatchString(text), text == "fasthttp.Server" && literal:
			pool := pkg + ": " + text
			pools, releasedBy[pool] = append(pools, pool), append(releasedBy[pool], function)
		case put != nil:
			pool := pkg + "." + put[1]
			releasedBy[pool] = append(releasedBy[pool], function)
		case poisons.MatchString(text):
			poisoning[function] = true
		}
	})
	found := map[string]bool{}
	for _, pool := range pools {
		if by := releasedBy[pool]; len(by) == 0 || slices.ContainsFunc(by, func(f ast.Node) bool { return !poisoning[f] }) {
			found[pool] = true
		}
	}
	wantListed(t, found, notPoisoned, "notPoisoned", "is reused without being overwritten: call poison.Bytes where it is released")
}
