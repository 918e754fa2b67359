package main

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"strconv"
	"sync/atomic"

	"github.com/valyala/fasthttp"
)

// addQueenctlCase measures queenctl work beside the Go worker under the same load.
func (w *world) addQueenctlCase(g *group, program string, load appLoad) {
	name := load.name + "-queenctl"
	lang := appLanguage{name: "queenctl", command: []string{program}, rate: 12_000}
	g.cases = append(g.cases, kase{name, "the same in an endpoint of queenctl work", appCase{w, lang, load, "queengate"}.run})
	g.ratios = append(g.ratios, ratio{name + " / Go", name, load.name + "-go", 0, 0.5})
	g.bounds = append(g.bounds, bound{name + ": peak resident MiB", name, func(s sample) float64 { return s.peakBytes / (1 << 20) }, 0, 50})
}

// withQueenctl is withApp for queenctl work, with an endpoint in this process that does nothing.
func (w *world) withQueenctl(ctx context.Context, command []string, in appInput, watch func(*appProcess) error) error {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer ln.Close()
	posts := new(atomic.Int64)
	complete := func(request *fasthttp.RequestCtx) {
		posts.Add(1)
		request.SetStatusCode(fasthttp.StatusNoContent)
	}
	go func() { _ = fasthttp.Serve(ln, complete) }() // until ln is closed
	cmd := exec.CommandContext(ctx, command[0], "work", in.Queue, "--concurrency", strconv.Itoa(in.Concurrency), "--post", "http://"+ln.Addr().String())
	cmd.Env = append(os.Environ(), "QUEENCTL_URL="+in.Address, "QUEENCTL_KEY="+in.Key, "QUEENCTL_CA_FILE="+w.up.Credentials.CAFile)
	worker, err := startChild(cmd, "")
	if err != nil {
		return err
	}
	return errors.Join(watch(&appProcess{pid: worker.pid(), posts: posts}), worker.stop())
}
