package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/queengate/queengate/internal/temppg"
)

// testServer is the process behind the SDKs' test helpers: a temporary `up` that hands out clusters. It prints one line of JSON
// when it is ready, and a testCluster for each line of its input. It stops when the input ends, so it never outlives the tests.
type testServer struct {
	file     string // to apply to each cluster; optional
	queenctl string
	folder   string
	creds    *credentials
}

func runTestServer(ctx context.Context, in *invocation) (err error) {
	var s testServer
	flags := flag.NewFlagSet("queengate test-server", flag.ContinueOnError)
	flags.SetOutput(in.stderr)
	flags.StringVar(&s.file, "apply", "", "configuration `file` to apply to each cluster, without its members")
	flags.StringVar(&s.queenctl, "queenctl", "queenctl", "`program` that applies it")
	if err := flags.Parse(in.args); err != nil {
		return usageError{err}
	}
	if flags.NArg() > 0 {
		return usageError{fmt.Errorf("unexpected argument %q", flags.Arg(0))}
	}
	// It must clean up even if the tests' process or terminal is gone.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE, syscall.SIGHUP)
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	requests := countLines(os.Stdin, stop)

	if s.folder, err = os.MkdirTemp("", "queengate-test-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(s.folder)) }()
	postgres, err := temppg.Start(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, postgres.Close()) }()
	database, err := postgres.Create(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, postgres.Drop(context.WithoutCancel(ctx), database)) }()

	ready := make(chan struct{})
	ended := make(chan error, 1)
	go func() {
		defer stop()
		ended <- s.runUp(ctx, postgres.DSN(database), sync.OnceFunc(func() { close(ready) }))
	}()
	select {
	case <-ready:
		err = s.serve(ctx, requests, json.NewEncoder(in.stdout))
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		err = nil // it was only interrupted
	}
	stop()
	return errors.Join(err, <-ended)
}

// runUp passes on none of the environment, because an application's own variables, such as PG_HOST, can be settings.
func (s *testServer) runUp(ctx context.Context, dsn string, ready func()) error {
	const freePort = "127.0.0.1:0" // with which `up` also saves no context for queenctl
	return runUp(ctx, &invocation{
		command: "up",
		args:    []string{"--data", s.folder, "--http", freePort, "--broker", freePort, "--https", "off", "--ops", "off"},
		environ: []string{"QUEENGATE_POSTGRES_DSN=" + dsn, "QUEENGATE_GATEWAY_OFFER_SERVER=false"},
		stdout:  onWrite(ready), // it prints only the banner
		stderr:  io.Discard,
	})
}

// serve prepares each cluster before it is requested, while the previous test runs. A faulty file thus fails the start.
func (s *testServer) serve(ctx context.Context, requests <-chan struct{}, out *json.Encoder) (err error) {
	if s.creds, err = readCredentialsFile(filepath.Join(s.folder, credentialsFile)); err != nil {
		return err
	}
	cluster, err := s.newCluster(ctx, 1)
	if err != nil {
		return err
	}
	if err := out.Encode(map[string]string{"url": s.creds.GatewayURL}); err != nil {
		return err
	}
	for n := 2; ; n++ {
		select {
		case <-ctx.Done():
			return nil
		case <-requests:
		}
		if err := out.Encode(cluster); err != nil {
			return err
		}
		if cluster, err = s.newCluster(ctx, n); err != nil {
			return err
		}
	}
}

// countLines sends a value for each line of r, and calls ended at its end, even if not all values were received.
func countLines(r io.Reader, ended func()) <-chan struct{} {
	lines := make(chan struct{}, 1<<20) // its elements take no memory
	go func() {
		defer ended()
		for scanner := bufio.NewScanner(r); scanner.Scan(); {
			lines <- struct{}{}
		}
	}()
	return lines
}

// onWrite is a writer that only calls the function.
type onWrite func()

func (f onWrite) Write(p []byte) (int, error) {
	f()
	return len(p), nil
}
