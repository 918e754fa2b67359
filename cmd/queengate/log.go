package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"time"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/network/dnscache"
	"github.com/queengate/queengate/internal/network/httpkit"
	"github.com/queengate/queengate/internal/telemetry/obs"
)

// stderrLogger returns the buffered log of `gateway` and `broker`. Call flush before exiting.
func (in *invocation) stderrLogger(c *config.Config) (log *slog.Logger, flush func(), err error) {
	lines := obs.NewBuffer(in.stderr)
	if log, err = obs.NewLogger(lines, c.LogFormat, c.LogLevel); err != nil {
		return nil, nil, usageError{err}
	}
	warnIgnored(c, log)
	dnscache.SetLogger(log)
	// There is nowhere to report a failure of the log.
	return log, func() { _ = lines.Flush() }, nil
}

// warnIgnored logs the Queen variables that are set but have no effect.
func warnIgnored(c *config.Config, log *slog.Logger) {
	for _, v := range c.Inert {
		log.Warn("ignoring a Queen variable that has no effect here", "variable", v.Name, "instead", v.Instead)
	}
}

// fileLogger returns the log of `up`: everything goes to log/queengate.log, and warnings also to the terminal.
func (in *invocation) fileLogger(c *config.Config, dir *datadir.Dir) (log *slog.Logger, closeLog func(), err error) {
	folder, err := dir.Sub("log")
	if err != nil {
		return nil, nil, err
	}
	name := folder + "/queengate.log"
	const large = 64 << 20
	f, err := datadir.OpenLog(name, large)
	if err != nil {
		return nil, nil, err
	}
	lines := obs.NewBuffer(f)
	if log, err = newUpLogger(lines, in.stderr, c); err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	warnIgnored(c, log)
	dnscache.SetLogger(log)
	// There is nowhere to report a failure of the log.
	return log, func() { _ = errors.Join(lines.Flush(), f.Close()) }, nil
}

func newUpLogger(file, terminal io.Writer, c *config.Config) (*slog.Logger, error) {
	all, err := obs.NewLogger(file, c.LogFormat, c.LogLevel)
	if err != nil {
		return nil, usageError{err}
	}
	loud, err := obs.NewLogger(terminal, "text", "warn")
	if err != nil {
		return nil, err
	}
	log := slog.New(upLog{slog.NewMultiHandler(all.Handler(), skipAccessLog{loud.Handler()}), all})
	dnscache.SetLogger(log)
	return log, nil
}

// upLog writes to the file and the terminal, and passes the access log's fast path (obs.Begin) on to the file.
type upLog struct {
	slog.Handler // both
	file         *slog.Logger
}

func (u upLog) Begin(at time.Time, level slog.Level, msg string) *obs.Line {
	if msg != httpkit.RequestLine {
		return nil
	}
	return obs.Begin(u.file, at, level, msg)
}

func (u upLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return upLog{u.Handler.WithAttrs(attrs), slog.New(u.file.Handler().WithAttrs(attrs))}
}

func (u upLog) WithGroup(name string) slog.Handler {
	return upLog{u.Handler.WithGroup(name), u.file.WithGroup(name)}
}

// skipAccessLog keeps the access log off the terminal: during an outage every request logs a warning.
type skipAccessLog struct{ slog.Handler }

func (c skipAccessLog) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == httpkit.RequestLine {
		return nil
	}
	return c.Handler.Handle(ctx, r)
}

func (c skipAccessLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return skipAccessLog{c.Handler.WithAttrs(attrs)}
}

func (c skipAccessLog) WithGroup(name string) slog.Handler {
	return skipAccessLog{c.Handler.WithGroup(name)}
}
