package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/term"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/controlplane/move"
	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/internal/telemetry/obs"
)

// standardStream as --file means standard output for an export, and standard input for an import.
const standardStream = "-"

// transferFlags are the flags that export and import share.
type transferFlags struct {
	file, keyFile string
	rate          int64
}

func (t *transferFlags) register(fs *flag.FlagSet, stream string) {
	t.rate = move.DefaultBytesPerSec
	fs.StringVar(&t.file, "file", "", "`path` of the export file, or - for standard "+stream+" (required)")
	fs.StringVar(&t.keyFile, "cell-key", "", "`file` with the cell's private key; without one, that of the settings or the data folder")
	fs.Func("rate", "most `bytes` to copy per second (default 64MiB)", func(text string) (err error) {
		if t.rate, err = parse.Bytes(text); err == nil && t.rate < 1024 {
			err = errors.New("want at least 1KiB")
		}
		return err
	})
}

// openMover returns a mover whose pool the caller closes.
func (t *transferFlags) openMover(ctx context.Context, in *invocation, c *config.Config) (_ *move.Mover, err error) {
	o := move.Options{Log: slog.New(slog.NewTextHandler(in.stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))}
	if o.Key, err = findCellKey(c, t.keyFile); err != nil {
		return nil, usageError{err}
	}
	if o.Brokers, err = c.Gateway.BrokersByCell(); err != nil {
		return nil, usageError{err}
	}
	o.Pool, err = openControlPool(ctx, c, 3, "queengate-"+in.command)
	return move.New(o), err
}

// cancelOnHangup treats the loss of the terminal like Ctrl-C, unless nohup has made the process ignore it.
func cancelOnHangup(ctx context.Context) (context.Context, context.CancelFunc) {
	if signal.Ignored(syscall.SIGHUP) {
		return context.WithCancel(ctx)
	}
	return signal.NotifyContext(ctx, syscall.SIGHUP)
}

// runExport writes a cluster to standard output, or to a file that appears only when it is complete.
func runExport(ctx context.Context, in *invocation) error {
	var flags transferFlags
	e := move.Export{Release: obs.Version(), MaxPause: move.DefaultMaxPause}
	c, err := in.load(func(fs *flag.FlagSet) {
		flags.register(fs, "output")
		fs.StringVar(&e.Cluster, "cluster", "", "`slug` of the cluster (required)")
		fs.StringVar(&e.Cell, "cell", "", "`slug` of the cell whose copy to export, such as a rescue cell; by default the cell that serves the cluster")
		fs.Func("max-pause", "longest `duration` for which the cluster may pause (default 10s)", func(text string) (err error) {
			if e.MaxPause, err = conf.ParseDuration(text); err == nil && (e.MaxPause < time.Second || e.MaxPause > move.LongestPause) {
				err = fmt.Errorf("want 1s to %v", move.LongestPause)
			}
			return err
		})
	})
	if err != nil {
		return err
	}
	if e.Cluster == "" || flags.file == "" {
		return usageError{errors.New("--cluster and --file are required")}
	}
	if flags.file == standardStream {
		if f, ok := in.stdout.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
			return usageError{errors.New("standard output is a terminal; redirect it, or name a file")}
		}
	} else if _, err := os.Lstat(flags.file); err == nil {
		return fmt.Errorf("%s already exists; remove it or name another file", flags.file)
	}
	m, err := flags.openMover(ctx, in, c)
	if err != nil {
		return err
	}
	defer m.Pool.Close()
	ctx, stop := cancelOnHangup(ctx)
	defer stop()
	signal.Ignore(syscall.SIGPIPE) // a closed pipe must end the job, not the process
	e.BytesPerSec = flags.rate
	report, name := in.stdout, flags.file
	if flags.file == standardStream {
		report, name = in.stderr, "standard output"
		err = m.Export(ctx, in.stdout, e)
	} else {
		err = exportToFile(ctx, m, flags.file, e)
	}
	if err != nil {
		return fmt.Errorf("cannot export cluster %s: %w", e.Cluster, err)
	}
	_, err = fmt.Fprintf(report, "exported cluster %s to %s, without ephemeral messages, API keys and members\n", e.Cluster, name)
	return err
}

func exportToFile(ctx context.Context, m *move.Mover, path string, e move.Export) error {
	partial, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".partial-*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(partial.Name()) }() // it is gone after a success
	if err := cmp.Or(m.Export(ctx, partial, e), partial.Sync(), partial.Close()); err != nil {
		return err
	}
	return os.Rename(partial.Name(), path)
}
