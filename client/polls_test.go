package client

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// jobServer models an unordered queue at a distance, in the clock of a synctest bubble.
type jobServer struct {
	jobs      chan time.Time // when each was pushed
	roundTrip time.Duration
	oneLease  bool // it ignores leases, as for a pop that does not support them

	leases, charged, open atomic.Int64
}

func (s *jobServer) RoundTrip(r *http.Request) (*http.Response, error) {
	s.open.Add(1)
	defer s.open.Add(-1)
	time.Sleep(s.roundTrip / 2)
	defer time.Sleep(s.roundTrip / 2)
	var body string
	if r.Body == nil {
		body = "{" + s.pop(r) + "}"
	} else {
		s.charged.Add(1)
		acks, _ := io.ReadAll(r.Body)
		if body = acked(request{body: string(acks)}).body; r.URL.RawQuery != "" {
			body = `{"result":` + body + "," + s.pop(r) + "}"
		}
	}
	return &http.Response{StatusCode: 200, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func (s *jobServer) pop(r *http.Request) string {
	s.charged.Add(1)
	ms, _ := strconv.Atoi(r.URL.Query().Get("timeout"))
	want, _ := strconv.Atoi(r.URL.Query().Get("leases"))
	if s.oneLease {
		want = 1
	}
	var messages []Message
	for ; len(messages) < want; ms = 0 {
		select {
		case pushed := <-s.jobs:
			messages = append(messages, Message{LeaseID: fmt.Sprint(s.leases.Add(1)), CreatedAt: pushed, LeaseExpiresAt: time.Now().Add(30 * time.Second)})
		case <-time.After(time.Duration(ms)*time.Millisecond + 1):
			want = 0
		case <-r.Context().Done():
			want = 0
		}
	}
	text, _ := json.Marshal(messages)
	return fmt.Sprintf(`"messages":%s,"leases":%t`, text, !s.oneLease)
}

// Each case has 64 workers, jobs of 10 ms and a round trip of 20 ms. With a poll per worker, a job is charged two requests,
// and the mean wait is 10 ms, or 155 ms in the backlog.
// With one lease per response, four polls need 16 round trips to start all workers.
func TestConsumerAdaptsItsPolls(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		oneLease        bool
		jobs            int
		every, meanWait time.Duration
		requestsPerJob  float64
	}{
		"backlog":            {jobs: 640, meanWait: 170 * time.Millisecond, requestsPerJob: 0.2},
		"backlog, one lease": {oneLease: true, jobs: 640, meanWait: 350 * time.Millisecond, requestsPerJob: 2.3},
		"200/s":              {jobs: 400, every: 5 * time.Millisecond, meanWait: 20 * time.Millisecond, requestsPerJob: 2.3},
		"200/s, one lease":   {oneLease: true, jobs: 400, every: 5 * time.Millisecond, meanWait: 20 * time.Millisecond, requestsPerJob: 2.5},
		"light load":         {jobs: 50, every: 3 * time.Second, meanWait: 11 * time.Millisecond, requestsPerJob: 2.2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := &jobServer{jobs: make(chan time.Time, tt.jobs), roundTrip: 20 * time.Millisecond, oneLease: tt.oneLease}
				c, _ := start(t, nil, func(o *Options) { o.HTTPClient.Transport = s })
				ctx, stop := context.WithCancel(t.Context())
				go func() {
					defer stop()
					for range tt.jobs {
						s.jobs <- time.Now()
						time.Sleep(tt.every)
					}
					if time.Sleep(3 * extraPollWait); s.open.Load() != 1 {
						t.Errorf("the idle consumer has %d open requests", s.open.Load())
					}
				}()
				var handled, running, waited atomic.Int64
				err := c.Consume(ctx, "jobs", func(_ context.Context, m *Message) error {
					defer running.Add(-1)
					if running.Add(1) > 64 {
						t.Error("more handlers run than there are workers")
					}
					handled.Add(1)
					waited.Add(int64(time.Since(m.CreatedAt)))
					time.Sleep(10 * time.Millisecond)
					return nil
				}, ConsumeOptions{Workers: 64, OnError: func(err error) { t.Error(err) }})
				if err != nil || handled.Load() != int64(tt.jobs) {
					t.Fatalf("handled %d jobs: %v", handled.Load(), err)
				}
				wait, requests := time.Duration(waited.Load()/handled.Load()), float64(s.charged.Load())/float64(tt.jobs)
				if t.Logf("per job: %s of waiting, %.2f requests", wait, requests); wait > tt.meanWait || requests > tt.requestsPerJob {
					t.Errorf("want at most %s and %.2f", tt.meanWait, tt.requestsPerJob)
				}
			})
		})
	}
}

func TestConsumerWarnsOfFullPollSlotsOnceAMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		c, _ := start(t, func(int, request) answer {
			return answer{status: 429, retryAfter: "1", body: `{"code":"rate_limited","limit":{"name":"parked"}}`}
		}, func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
		defer cancel()
		err := c.Consume(ctx, "jobs", nil, ConsumeOptions{Workers: 64})
		if err != nil || strings.Count(log.String(), "max_parked_pops") != 2 || strings.Count(log.String(), "\n") != 2 {
			t.Errorf("got %v, want two warnings in:\n%s", err, &log)
		}
	})
}
