package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/controlplane/eventtext"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

const (
	maxSenders     = 128 // per gateway
	pollInterval   = time.Second
	attemptTimeout = 15 * time.Second
	// leaseTime covers a claim, an attempt and its record. A crashed gateway delays a webhook by this long.
	leaseTime = time.Minute
	// stopGrace lets running attempts finish at shutdown, so that a restart rarely repeats one.
	stopGrace     = 2 * time.Second
	maxRetryAfter = 8 * time.Hour
	// maxPause bounds a pause without Retry-After, so that one event that always fails cannot hold up the rest for hours.
	maxPause = 5 * time.Minute
)

// retryDelays follow the first failed attempt, the second and so on. They add up to a little over a day.
var retryDelays = []time.Duration{
	5 * time.Second, 30 * time.Second, 5 * time.Minute, 30 * time.Minute, 2 * time.Hour, 6 * time.Hour, 8 * time.Hour, 8 * time.Hour,
}

// delivery is a row of claim_webhook_delivery.
type delivery struct {
	ID, Webhook            uuid.UUID
	LeasedUntil            time.Time
	URL                    string
	OfOperator             bool
	Secret, PreviousSecret []byte
	Failures               int
	Type                   string
	CreatedAt              time.Time
	Data                   json.RawMessage
}

// withStopGrace returns a context that ends stopGrace after ctx.
func withStopGrace(ctx context.Context) (context.Context, context.CancelFunc) {
	sending, abort := context.WithCancel(context.WithoutCancel(ctx))
	context.AfterFunc(ctx, func() { time.AfterFunc(stopGrace, abort) })
	return sending, abort
}

// runSenders claims deliveries and sends each from a goroutine of its own.
func (s *Service) runSenders(ctx context.Context) {
	sending, abort := withStopGrace(ctx)
	defer abort()
	var senders errgroup.Group
	senders.SetLimit(maxSenders)
	defer senders.Wait()

	finished := make(chan struct{}, 1) // a webhook is free for its next delivery
	for failing := false; ctx.Err() == nil; {
		d, err := s.claim(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			s.opts.Log.Warn("cannot read webhook deliveries; will retry", "err", err)
		}
		if failing = err != nil; d == nil {
			select {
			case <-ctx.Done():
			case <-finished:
			case <-time.After(pollInterval):
			}
			continue
		}
		senders.Go(func() error {
			if err := s.deliver(sending, d); err != nil {
				s.opts.Log.Warn("cannot record a webhook attempt; it will be repeated", "webhook", d.Webhook, "delivery", d.ID, "err", err)
			}
			select {
			case finished <- struct{}{}:
			default:
			}
			return nil
		})
	}
}

// claim returns nil if nothing is due.
func (s *Service) claim(ctx context.Context) (*delivery, error) {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	rows, _ := pg.Wrap(s.opts.Pool).Query(ctx, "SELECT * FROM queengate.claim_webhook_delivery($1)", leaseTime) // CollectOneRow reports the error
	d, err := pgx.CollectOneRow(rows, pgx.RowToStructByPos[delivery])
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return &d, nil
}

// deliver makes one attempt. It fails only if the outcome cannot be recorded.
func (s *Service) deliver(ctx context.Context, d *delivery) error {
	began := time.Now()
	code, header, err := s.post(ctx, d)
	attempt := wire.WebhookAttempt{At: began.UTC(), DurationMillis: time.Since(began).Milliseconds(), Status: code}
	if err != nil {
		attempt.Error = err.Error()
	}
	status, retryIn := "pending", time.Duration(0)
	switch {
	case code/100 == 2:
		status = "delivered"
	case code == http.StatusGone, d.Failures >= len(retryDelays):
		status = "failed"
		s.opts.Log.Warn("webhook delivery failed; no more retries", "webhook", d.Webhook, "delivery", d.ID, "status", code, "err", err)
	default:
		retryIn = max(retryDelays[d.Failures], min(retryAfter(header), maxRetryAfter))
		retryIn += rand.N(retryIn / 10)
	}
	s.attempts.WithLabelValues(status).Inc()
	if pause := pauseAfter(code, header, d.Failures); pause > 0 {
		if err := s.db.Exec(ctx, "SELECT queengate.pause_webhook($1, $2, $3)", d.Webhook, d.URL, pause); err != nil {
			return err
		}
	}
	return s.db.Exec(ctx, "SELECT queengate.record_webhook_attempt($1, $2, $3, $4, $5, $6)", d.ID, d.Webhook, d.LeasedUntil, attempt, status, retryIn)
}

// pauseAfter returns how long a response holds back the whole webhook. It is not positive unless the receiver is overloaded.
func pauseAfter(code int, header http.Header, failures int) time.Duration {
	asked := min(retryAfter(header), maxRetryAfter)
	switch code {
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusGatewayTimeout:
		return max(asked, min(retryDelays[min(failures, len(retryDelays)-1)], maxPause))
	case http.StatusServiceUnavailable:
		return asked
	}
	return 0
}

func (s *Service) post(ctx context.Context, d *delivery) (int, http.Header, error) {
	about := s.site().Describe(d.Type, d.Data, d.OfOperator)
	body, err := json.Marshal(map[string]any{
		"type": d.Type, "timestamp": d.CreatedAt.UTC(), "data": d.Data, "url": about.Link,
		// Slack shows text. The other three keep it from formatting names and from fetching what looks like an address.
		"text": forChat(about), "mrkdwn": false, "unfurl_links": false, "unfurl_media": false,
	})
	if err != nil {
		return 0, nil, err
	}
	header, err := s.signedHeader(d, body, time.Now())
	if err != nil {
		return 0, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	return s.fetcher(d.OfOperator).Post(ctx, d.URL, header, body)
}

// retryAfter reads a Retry-After header of either form. It returns zero if there is no valid one.
func retryAfter(h http.Header) time.Duration {
	if at, err := http.ParseTime(h.Get(wire.HeaderRetryAfter)); err == nil {
		return time.Until(at)
	}
	seconds, _ := strconv.ParseUint(h.Get(wire.HeaderRetryAfter), 10, 32)
	return time.Duration(seconds) * time.Second
}

// slackEscapes are the three characters with which Slack starts a link, a mention or an escape.
var slackEscapes = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")

func forChat(d eventtext.Description) string {
	if strings.HasPrefix(d.Link, "/") {
		return slackEscapes.Replace(d.Sentence)
	}
	return slackEscapes.Replace(d.Sentence + " " + d.Link)
}
