package client

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// timedLog records when each line was written.
type timedLog struct{ at []time.Time }

func (l *timedLog) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "has a backlog") {
		l.at = append(l.at, time.Now())
	}
	return len(line), nil
}

func TestConsumeWarnsOfABacklogWithin15Seconds(t *testing.T) {
	t.Parallel()
	batch := delivered(time.Hour, "a/1", "a/2")
	jobs := answer{status: 200, body: strings.ReplaceAll(batch.body, `"deliveryAttempt"`, `"unordered":true,"deliveryAttempt"`)}
	for name, tt := range map[string]struct {
		pops     []answer
		settings string
		warnings int
	}{
		"one partition":    {[]answer{batch}, `{"options":{}}`, 1},
		"all workers busy": {[]answer{batch, delivered(time.Hour, "b/3", "b/4")}, `{"options":{}}`, 0},
		"one slow message": {[]answer{delivered(time.Hour, "a/1")}, `{"options":{},"ready":0}`, 0},
		"unordered":        {[]answer{batch}, `{"options":{"unordered":true}}`, 0},
		"unordered jobs":   {[]answer{jobs}, `{"options":{}}`, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b, log := &broker{pops: tt.pops}, new(timedLog)
				c, s := start(t, func(n int, r request) answer {
					if strings.Contains(r.line, "/resources/") {
						return answer{status: 200, body: tt.settings}
					}
					return b.answer(n, r)
				}, func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(log, nil)) })
				ctx, cancel := context.WithCancel(t.Context())
				time.AfterFunc(time.Minute, cancel)
				if err := c.Consume(ctx, "orders", func(context.Context, *Message) error { <-ctx.Done(); return nil }, ConsumeOptions{Workers: 2}); err != nil {
					t.Error(err)
				}
				if len(log.at) != tt.warnings {
					t.Fatalf("got %d warnings, want %d", len(log.at), tt.warnings)
				}
				for _, at := range log.at {
					between(t, "warned", at.Sub(s.begin), 8*time.Second, 15*time.Second)
				}
			})
		})
	}
}
