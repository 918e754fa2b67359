package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

const (
	farRoundTrip = 20 * time.Millisecond
	appWarmUp    = time.Second
)

// appLanguage is an SDK and its peer.
type appLanguage struct {
	name, peer string
	command    []string
	rate       int    // jobs a second, roughly; it sizes backlogs
	floors     byLoad // of the ratio to the peer
	idle       byLoad // targets for the share of the time in which no handler runs
}

type byLoad = map[string]float64

// appLoad is what an application does in one case.
type appLoad struct {
	name, what, mode       string
	concurrency, handlerMs int
	partitions             int // of an ordered queue; 0: the queue is unordered
	far, noPeer            bool
	token                  bool    // the client has a token function instead of an API key
	results                bool    // Celery stores the result of each task
	maxRequests            float64 // the target for charged requests per job; 0: none
}

var appLoads = []appLoad{
	{name: "push", what: "single pushes", mode: "push", concurrency: 64, maxRequests: 0.25},
	{name: "noop", what: "jobs that do nothing", mode: "work", concurrency: 64, maxRequests: 0.4},
	{name: "10ms", what: "jobs of 10 ms", mode: "work", concurrency: 64, handlerMs: 10},
	{name: "far-push", what: "single pushes, 20 ms away", mode: "push", concurrency: 64, far: true},
	{name: "far-10ms", what: "jobs of 10 ms, 20 ms away", mode: "work", concurrency: 64, handlerMs: 10, far: true},
	{name: "far-paced", what: "push to handler at 200 a second, 20 ms away", mode: "paced", concurrency: 64, far: true, noPeer: true},
	{name: "lone", what: "single pushes of one caller", mode: "push", concurrency: 1, noPeer: true},
	{name: "ordered", what: "a backlog in 16 ordered partitions", mode: "work", concurrency: 64, partitions: 16, noPeer: true},
}

// celeryLoads run on Celery's default pool, so a worker's concurrency is its number of processes.
var celeryLoads = []appLoad{
	{name: "push", what: "Celery tasks sent by 8 threads", mode: "push", concurrency: 8},
	{name: "lone", what: "Celery tasks sent by one thread", mode: "push", concurrency: 1},
	{name: "noop", what: "Celery tasks that do nothing", mode: "work", concurrency: 4},
	{name: "results", what: "Celery tasks that only store a result", mode: "work", concurrency: 4, results: true},
	{name: "far-lone", what: "Celery tasks sent by one thread, 20 ms away", mode: "push", concurrency: 1, far: true},
	{name: "far-group", what: "Celery groups of 60 sent by one thread, 20 ms away", mode: "group", concurrency: 1, far: true},
	{name: "far-noop", what: "Celery tasks that do nothing, 20 ms away", mode: "work", concurrency: 4, far: true},
	{name: "far-results", what: "Celery tasks that only store a result, 20 ms away", mode: "work", concurrency: 4, far: true, results: true},
}

// apps measures the programs of the SDKs' guides beside the same programs on River, BullMQ and Dramatiq, and a Celery
// application on Queengate and on Redis.
func (w *world) apps() group {
	goApp, queenctl := w.data+"-go-app", w.data+"-queenctl"
	g := group{name: "apps", prepare: func(ctx context.Context) error {
		root, err := sdkdriver.Root()
		for folder, program := range map[string]string{appsFolder: goApp, "cmd/queenctl": queenctl} {
			build := exec.CommandContext(ctx, "go", "-C", filepath.Join(cmp.Or(w.sdkSource, root), folder), "build", "-o", program)
			build.Stderr = os.Stderr
			err = errors.Join(err, build.Run())
		}
		return err
	}}
	nodeApp := filepath.Join(w.sdkSource, appsFolder, "app.js")
	pythonApp := []string{"scripts/python.sh", appsFolder + "/app.py"}
	languages := []appLanguage{
		{"go", "river", []string{goApp}, 24_000, byLoad{"push": 5, "noop": 2, "far-10ms": 2.5}, byLoad{"10ms": 0.15}},
		{"node", "bullmq", []string{"node", nodeApp}, 24_000, byLoad{"push": 1, "noop": 2, "far-10ms": 2.5}, byLoad{"10ms": 0.15}},
		{"python", "dramatiq", pythonApp, 8000, byLoad{"push": 1.5, "noop": 1}, byLoad{"far-10ms": 0.5}},
	}
	for _, load := range appLoads {
		for _, lang := range languages {
			ours := load.name + "-" + lang.name
			g.cases = append(g.cases, kase{ours, load.what, appCase{w, lang, load, "queengate"}.run})
			g.bounds = append(g.bounds, bound{ours + ": charged requests per job", ours, func(s sample) float64 { return s.requests }, 0, load.maxRequests})
			if target := lang.idle[load.name]; target > 0 {
				most := float64(load.concurrency * 1000 / load.handlerMs)
				idle := func(s sample) float64 { return 1 - s.rate/most }
				g.bounds = append(g.bounds, bound{ours + ": unused share of what the handlers allow", ours, idle, 0, target})
			}
			addTokenCase(&g, ours, appCase{w, lang, load, "queengate"})
			addPeer := func(peer string, floor float64) {
				g.cases = append(g.cases, kase{ours + "-" + peer, "the same on " + peer, appCase{w, lang, load, peer}.run})
				g.ratios = append(g.ratios, ratio{ours + " / " + peer, ours, ours + "-" + peer, floor, 0})
			}
			if !load.noPeer {
				addPeer(lang.peer, lang.floors[load.name])
			}
			if ours == "noop-go" {
				addPeer("river-default", 0)
				w.addQueenctlCase(&g, queenctl, load)
				g.bounds = append(g.bounds, bound{ours + ": commits per 100 jobs", ours, func(s sample) float64 { return 100 * s.commits }, 0, 4})
			}
		}
	}
	w.addAsyncioCases(&g)
	w.addCeleryCases(&g)
	return g
}

func (w *world) addCeleryCases(g *group) {
	celery := appLanguage{"celery", "redis", []string{"scripts/python.sh", appsFolder + "/celery_app.py"}, 1000, byLoad{"far-group": 3}, nil}
	for _, load := range celeryLoads {
		ours := "celery-" + load.name
		peers := ours + "-" + celery.peer
		g.cases = append(g.cases,
			kase{ours, load.what, appCase{w, celery, load, "queengate"}.run},
			kase{peers, "the same on " + celery.peer, appCase{w, celery, load, celery.peer}.run})
		g.ratios = append(g.ratios, ratio{ours + " / " + celery.peer, ours, peers, max(1, celery.floors[load.name]), 0})
		g.bounds = append(g.bounds, bound{ours + ": charged requests per task", ours, func(s sample) float64 { return s.requests }, 0, 0})
	}
}

// appCase is one load in one language on one system.
type appCase struct {
	w      *world
	lang   appLanguage
	load   appLoad
	system string
}

// ownsQueue reports whether the application itself must create and fill its queue, because it has its own message format.
func (c appCase) ownsQueue() bool {
	return c.system != "queengate" || c.lang.name == "celery"
}

// appServer is the server of an appCase.
type appServer struct {
	network, address string
	direct           string                // what the application connects to
	through          func(port int) string // the same through a relay
	cleanUp          func() error
}

func (c appCase) server(ctx context.Context, queue string) (s appServer, err error) {
	switch c.system {
	case "queengate":
		s.network, s.address, s.direct = "tcp", c.w.gatewayTLS.addr, c.w.up.Credentials.GatewayHTTPSURL
		u, err := url.Parse(s.direct)
		s.through = func(port int) string { return "https://" + net.JoinHostPort(u.Hostname(), strconv.Itoa(port)) }
		s.cleanUp = func() error { return nil }
		if c.ownsQueue() {
			return s, err
		}
		return s, errors.Join(err, c.w.broker.configure(queue, fmt.Sprintf(`{"unordered":%t}`, c.load.partitions == 0)))
	case "river", "river-default":
		cfg := c.w.anchor.Config().ConnConfig
		s.network, s.address = pgconn.NetworkAddress(cfg.Host, cfg.Port)
		s.direct = c.w.anchorDSN
		s.through = func(port int) string { return fmt.Sprint(s.direct, " host=127.0.0.1 sslmode=disable port=", port) }
		s.cleanUp = func() error {
			_, err := c.w.anchor.Exec(ctx, "TRUNCATE river_job")
			return err
		}
		return s, nil
	default:
		certs := ""
		if c.lang.name == "celery" && c.load.far {
			certs = filepath.Dir(c.w.up.Credentials.CAFile)
		}
		return startDurableRedis(ctx, filepath.Join(filepath.Dir(c.w.data), queue), certs)
	}
}

// startDurableRedis starts a Redis that syncs each write to disk before it responds, as PostgreSQL does.
// It uses TLS if certs names the folder of the gateway's certificate.
func startDurableRedis(ctx context.Context, dir, certs string) (appServer, error) {
	bin, binErr := program("redis-server")
	address, addrErr := freeAddress()
	if err := errors.Join(binErr, addrErr, os.Mkdir(dir, 0o700)); err != nil {
		return appServer{}, err
	}
	host, port, _ := strings.Cut(address, ":")
	listen, format := []string{"--port", port}, "redis://127.0.0.1:%v"
	if certs != "" {
		listen, format = []string{
			"--port", "0", "--tls-port", port, "--tls-auth-clients", "no",
			"--tls-cert-file", filepath.Join(certs, "localhost.pem"), "--tls-key-file", filepath.Join(certs, "localhost.key"),
		}, "rediss://localhost:%v?ssl_cert_reqs=required"
	}
	redis, err := startChild(exec.CommandContext(ctx, bin, append(listen, "--bind", host, "--dir", dir, "--save", "",
		"--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0")...), dir)
	if err != nil {
		return appServer{}, err
	}
	through := func(port int) string { return fmt.Sprintf(format, port) }
	return appServer{"tcp", address, fmt.Sprintf(format, port), through, redis.stop}, reached(ctx, redis, "tcp", address)
}

func (c appCase) run(ctx context.Context, d time.Duration) (s sample, err error) {
	queue := fresh("app")
	server, err := c.server(ctx, queue)
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, server.cleanUp()) }()
	in := appInput{
		System: c.system, Address: server.direct, Key: c.w.up.Credentials.APIKey, Queue: queue,
		Mode: c.load.mode, Concurrency: c.load.concurrency, HandlerMs: c.load.handlerMs, Results: c.load.results,
	}
	if c.load.token {
		in.Cluster = c.w.up.Credentials.Cluster
		if in.Token, err = c.w.companyToken(ctx); err != nil {
			return s, err
		}
	}
	backlog := math.MaxInt32
	if in.Mode == "work" {
		if backlog, err = c.fill(ctx, in, appWarmUp+d); err != nil {
			return s, err
		}
	}
	if c.load.far {
		link, err := newSlowLink(server.network, server.address, farRoundTrip)
		if err != nil {
			return s, err
		}
		defer link.Close()
		in.Address = server.through(link.port())
	}
	with := c.w.withApp
	if c.lang.name == "queenctl" {
		with = c.w.withQueenctl
	}
	err = with(ctx, c.lang.command, in, func(p *appProcess) (err error) {
		s, err = c.measure(ctx, p, backlog, d)
		return err
	})
	return s, err
}

// fill pushes about as many jobs as the workers can run in the given time.
func (c appCase) fill(ctx context.Context, in appInput, d time.Duration) (jobs int, err error) {
	rate := c.lang.rate
	switch {
	case c.load.partitions > 0:
		rate *= 6
	case c.load.far && c.ownsQueue():
		rate = min(2500, rate)
	case c.load.handlerMs > 0:
		rate = min(rate, c.load.concurrency*1000/c.load.handlerMs)
	}
	jobs = rate * int(math.Ceil(d.Seconds()))
	if !c.ownsQueue() {
		return jobs, c.w.broker.fill(in.Queue, max(c.load.partitions, 1), jobs)
	}
	in.Mode, in.Results = "fill", false
	return jobs, c.w.withApp(ctx, c.lang.command, in, func(p *appProcess) error { return p.runUntil(jobs, time.Hour) })
}

// measure warms the application up and measures it for d. Both end early enough that workers never run out of jobs.
func (c appCase) measure(ctx context.Context, p *appProcess, backlog int, d time.Duration) (sample, error) {
	warmUpErr := errors.Join(p.runUntil(1, time.Minute), p.runUntil(backlog/3, appWarmUp))
	requests, commits, err := c.w.requestsAndCommits(ctx)
	window, cpu := c.w.open(), treeRunTime(p.pid)
	if err := errors.Join(warmUpErr, err, p.send(nil)); err != nil {
		return sample{}, err
	}
	began, before := time.Now(), p.count
	if err := p.runUntil(backlog/10*9, d); err != nil {
		return sample{}, err
	}
	took, jobs := time.Since(began), float64(p.count-before)
	if jobs == 0 {
		return sample{}, errors.New("the application made no progress")
	}
	s := window.close(int64(jobs))
	s.rate, s.p50, s.loader = jobs/took.Seconds(), time.Duration(p.medianMs*1e6), time.Duration(float64(treeRunTime(p.pid)-cpu)/jobs)
	requestsAfter, commitsAfter, err := c.w.requestsAndCommits(ctx)
	s.requests, s.commits = (requestsAfter-requests)/jobs, float64(commitsAfter-commits)/jobs
	if err == nil {
		s.peakBytes, err = peakResidentBytes(p.pid)
	}
	return s, err
}

// requestsAndCommits counts requests as a plan does: an ack that asks for the next batch is two.
func (w *world) requestsAndCommits(ctx context.Context) (requests float64, commits int64, err error) {
	metrics, err := (&lone{ops: strings.TrimPrefix(w.up.Credentials.OpsURL, "http://")}).get("/metrics")
	for line := range strings.SplitSeq(metrics, "\n") {
		if strings.HasPrefix(line, "queengate_proxy_requests_total{") {
			n, parseErr := strconv.ParseFloat(line[strings.LastIndexByte(line, ' ')+1:], 64)
			requests, err = requests+n, errors.Join(err, parseErr)
		}
	}
	commits, commitsErr := w.writingCommits(ctx)
	return requests, commits, errors.Join(err, commitsErr)
}
