package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"
)

// scene is a proxy and how it is set up. Each measurement starts its own processes.
type scene struct {
	proxy string // gateway or the name of a rival; "": none, the load goes straight to the upstream
	mode  string // how limits are shared through Redis, leased or exact; "": no Redis

	unmetered bool
	separate  bool // the gateway uses an upstream connection per request, as the other proxies do
	procs     int  // goroutines that the gateway runs at once; 0: its default

	tenants int // with the large plan; 0: fewTenants
	domains int // custom domains, each with its own certificate
}

// stage is a scene that stands.
type stage struct {
	target                 *target // without credentials
	busy, small            []customer
	postgres               func() time.Duration // CPU time of the control database; nil: the proxy has none
	proxy, upstream, redis []int                // processes
	held                   func() (int, error)  // polls at the upstream
	profile                func(d time.Duration) (finish func() error)
	stops                  []func() error
	domains                []customDomain
	slowCalls              bool // calls take seconds, so those that began before a measurement count too
}

// on runs f on a stage of its own.
func (w *world) on(s scene, f func(ctx context.Context, st *stage, d time.Duration) (sample, error)) func(context.Context, time.Duration) (sample, error) {
	return func(ctx context.Context, d time.Duration) (out sample, err error) {
		st := &stage{}
		defer func() {
			for _, stop := range slices.Backward(st.stops) {
				err = errors.Join(err, stop())
			}
		}()
		if err := w.build(ctx, s, st); err != nil {
			return out, err
		}
		return f(ctx, st, d)
	}
}

func (w *world) build(ctx context.Context, s scene, st *stage) error {
	certs := filepath.Dir(w.up.Credentials.CAFile)
	cert, key := filepath.Join(certs, "localhost.pem"), filepath.Join(certs, "localhost.key")
	u, err := startUpstream(cert, key)
	if err != nil {
		return err
	}
	st.stops = append(st.stops, u.stop)
	st.upstream = []int{u.pid()}
	st.held = u.polls
	st.profile = unprofiled
	st.busy, st.small = w.customers.busy[:cmp.Or(s.tenants, fewTenants)], w.customers.small
	st.target = &target{w: w, addr: u.secure, tls: w.rivalTLS(), head: "Host: localhost\r\n"}
	if s.proxy == "" {
		return nil
	}

	var redis, dsn string
	if s.mode != "" {
		if redis, err = st.startRedis(ctx); err != nil {
			return err
		}
	}
	if s.proxy == "gateway" || s.domains > 0 {
		if dsn, err = w.copyControlDatabase(ctx, st, s.domains); err != nil {
			return err
		}
	}
	if s.proxy == "gateway" {
		err = w.stageGateway(ctx, s, st, u.plain, dsn, redis)
	} else {
		f := w.customers.front(st)
		f.Upstream, f.Cert, f.Key, f.Redis = u.plain, cert, key, redis
		f.Exact = s.mode == "exact"
		err = st.startRival(ctx, rivals[s.proxy], f)
	}
	if err != nil {
		return err
	}
	return w.customers.proveChecks(st)
}

// startRival returns when all of the rival's processes run.
func (st *stage) startRival(ctx context.Context, r *rival, f front) error {
	c, addr, err := r.start(f)
	if err != nil {
		return err
	}
	st.stops = append(st.stops, c.stop)
	st.target.addr = addr
	if err := st.serves(ctx, c); err != nil {
		return err
	}
	// nginx listens before it has started its workers.
	for st.proxy = family(c.pid()); len(st.proxy) <= r.workers; st.proxy = family(c.pid()) {
		if err := settle(ctx, time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// unprofiled is for a proxy that has no profile.
func unprofiled(time.Duration) (finish func() error) { return func() error { return nil } }

// stageGateway starts a gateway in front of the upstream. redis is a socket, or "".
func (w *world) stageGateway(ctx context.Context, s scene, st *stage, upstream, dsn, redis string) error {
	variables := append(st.acmeVariables(),
		"QUEENGATE_POSTGRES_DSN="+dsn,
		"QUEENGATE_DATA="+filepath.Join(filepath.Dir(w.data), fresh("gateway")), // so that the journal is on disk
		"QUEENGATE_QUOTA_MODE="+cmp.Or(s.mode, "local"),
		fmt.Sprint("QUEENGATE_GATEWAY_METERING=", !s.unmetered),
		fmt.Sprint("QUEENGATE_GATEWAY_MULTIPLEX=", !s.separate),
	)
	if s.procs > 0 {
		variables = append(variables, fmt.Sprint("GOMAXPROCS=", s.procs))
	}
	if redis != "" { // on busy cores, the default budget would let the gateway go on without Redis
		variables = append(variables, "QUEENGATE_REDIS_URL=unix://"+redis, "QUEENGATE_REDIS_BUDGET=1s")
	}
	g, err := w.startGateway("http://"+upstream, variables...)
	if err != nil {
		return err
	}
	st.stops = append(st.stops, g.stop)
	st.target.addr = g.addr
	st.proxy = []int{g.cmd.Process.Pid}
	st.profile = func(d time.Duration) func() error { return w.profile("http://"+g.ops, d) }
	st.postgres = func() time.Duration {
		_, postgres := w.cpu()
		return postgres
	}
	return g.green(ctx)
}

// startRedis gives the stage a Redis, and returns its socket.
func (st *stage) startRedis(ctx context.Context) (string, error) {
	c, socket, err := startRedis()
	if err != nil {
		return "", err
	}
	st.stops = append(st.stops, c.stop)
	st.redis = []int{c.pid()}
	return socket, reached(ctx, c, "unix", socket)
}

func startRedis() (c *child, socket string, err error) {
	bin, err := program("redis-server")
	if err != nil {
		return nil, "", err
	}
	dir, err := os.MkdirTemp("", "queengate-bench-redis-")
	if err != nil {
		return nil, "", err
	}
	socket = filepath.Join(dir, "redis.sock")
	c, err = startChild(exec.Command(bin, "--port", "0", "--unixsocket", socket, "--save", "", "--appendonly", "no", "--dir", dir), dir)
	if err != nil {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	return c, socket, err
}

// serves waits until the proxy takes connections of the target.
func (st *stage) serves(ctx context.Context, c *child) error {
	if err := reached(ctx, c, "tcp", st.target.addr); err != nil {
		return err
	}
	conn, err := st.target.dial()
	if err != nil {
		return err
	}
	return conn.Close()
}

// clocks are the processor times of those who take part.
type clocks struct{ proxy, upstream, redis, loader, postgres time.Duration }

func (st *stage) clocks() clocks {
	sum := func(pids []int) (all time.Duration) {
		for _, pid := range pids {
			all += runTime(pid)
		}
		return all
	}
	c := clocks{proxy: sum(st.proxy), upstream: sum(st.upstream), redis: sum(st.redis), loader: runTime(os.Getpid())}
	if st.postgres != nil {
		c.postgres = st.postgres()
	}
	return c
}

// settleIn is how long a load runs before it counts. By then tokens are cached, and a gateway has saved its first burst of refusals.
const settleIn = 1500 * time.Millisecond

// calls is a load of calls from workers side by side, each of which calls again when it has its answer.
type calls struct {
	workers   int
	perSecond int // at an even rate, whatever the answers do; 0: as fast as they come
	call      func(worker int) error
}

// measure runs the load for d, and a little before that.
func (st *stage) measure(ctx context.Context, d time.Duration, c calls) (s sample, err error) {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	began := time.Now()
	from := began.Add(settleIn)
	until := from.Add(d)
	var before, after clocks
	clocked := make(chan error, 1)
	go func() {
		err := sleepUntil(ctx, from)
		finish := st.profile(d)
		before = st.clocks()
		err = errors.Join(err, sleepUntil(ctx, until))
		after = st.clocks()
		clocked <- errors.Join(err, finish())
	}()
	watched, stopWatch := context.WithCancel(ctx)
	defer stopWatch()
	var m *machine
	if c.perSecond > 0 {
		m = watchMachine(watched)
	}
	flights := make([][]flight, c.workers)
	err = workers(c.workers, func(i int) error {
		for n := i; ctx.Err() == nil; n += c.workers {
			at := time.Now()
			if c.perSecond > 0 {
				// Who comes too late because of the answer before counts from when the call was due; who was woken late,
				// from then on, since that is the loader's clock.
				if due := began.Add(time.Duration(n) * time.Second / time.Duration(c.perSecond)); due.Before(at) {
					at = due
				} else {
					if err := sleepUntil(ctx, due); err != nil {
						return err
					}
					at = time.Now()
				}
			}
			if !at.Before(until) {
				return nil
			}
			if err := c.call(i); err != nil {
				end(err)
				return err
			}
			// Of an even rate everything counts that was due, however late its answer was.
			now := time.Now()
			if inside := !at.Before(from) || st.slowCalls && now.After(from); inside && (c.perSecond > 0 || !now.After(until)) {
				flights[i] = append(flights[i], flight{at, now.Sub(at)})
			}
		}
		return ctx.Err()
	})
	if err = errors.Join(err, <-clocked); ctx.Err() != nil {
		return s, context.Cause(ctx) // and nothing that follows from it
	} else if err != nil {
		return s, err
	}
	all := slices.Concat(flights...)
	if len(all) == 0 {
		return s, errors.New("nothing was answered")
	}
	per := func(d time.Duration) time.Duration { return d / time.Duration(len(all)) }
	s.rate = float64(len(all)) / d.Seconds()
	s.p50, s.p99 = percentiles(undisturbed(all, nil))
	if stopWatch(); m != nil {
		calm := undisturbed(all, m.slow())
		s.calm = float64(len(calm)) / float64(len(all))
		s.calm50, s.calm99 = percentiles(calm)
	}
	s.ours, s.upstream = per(after.proxy-before.proxy), per(after.upstream-before.upstream)
	s.redis, s.loader = per(after.redis-before.redis), per(after.loader-before.loader)
	s.postgres = per(after.postgres - before.postgres)
	return s, nil
}

// polls asks an upstream how many it holds.
func (u *upstreamProcess) polls() (n int, err error) {
	t := &target{addr: u.plain}
	c, err := t.dial()
	if err != nil {
		return 0, err
	}
	defer c.Close()
	_, text, err := c.do(t.get(heldPath))
	if err == nil {
		_, err = fmt.Sscan(string(text), &n)
	}
	return n, err
}
