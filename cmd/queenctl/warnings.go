package main

import (
	"context"
	"log/slog"
	"strings"
	"sync"
)

// warningPrinter is the SDK's log handler. It prints the server's warnings, which the SDK logs with their link to the
// manual, and drops the rest, because commands report their own failures.
type warningPrinter struct{ a *app }

func (warningPrinter) Enabled(_ context.Context, level slog.Level) bool {
	return level == slog.LevelWarn
}
func (p warningPrinter) WithAttrs([]slog.Attr) slog.Handler { return p }
func (p warningPrinter) WithGroup(string) slog.Handler      { return p }

func (p warningPrinter) Handle(_ context.Context, r slog.Record) error {
	if text, ok := strings.CutPrefix(r.Message, "queengate: server warning: "); ok {
		p.a.notef("Warning: %s", text)
	}
	return nil
}

// warnOnce returns a function that prints each distinct warning of the admin API. A preview and its change have the same ones.
func (a *app) warnOnce() func(text string) {
	var seen sync.Map
	return func(text string) {
		if _, repeated := seen.LoadOrStore(text, true); !repeated {
			a.notef("Warning: %s", text)
		}
	}
}
