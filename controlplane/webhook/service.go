// Package webhook sends events to webhooks, in the Standard Webhooks format.
//
// The control database is the outbox: its routines queue each event once per webhook, and any gateway claims and
// sends it. A gateway that dies between sending and recording causes a repeat, which has the same webhook-id.
package webhook

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/queengate/queengate/controlplane/eventtext"
	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/internal/credentials/keyring"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/wait"
)

const (
	databaseTimeout   = 20 * time.Second
	reencryptionRetry = 15 * time.Second
)

// Options are the settings and dependencies of a Service.
type Options struct {
	Log     *slog.Logger
	Pool    *pgxpool.Pool // of the control database
	Metrics prometheus.Registerer
	// StorageKeys protect the signing secrets. The first encrypts and all decrypt.
	StorageKeys [][]byte
	// Networks are private networks open to all webhooks. OperatorNetworks are open to the operator's only.
	Networks, OperatorNetworks []netip.Prefix
	// PublicURL is the origin of links, without a final slash. SupportURL is where tenants reach the operator. Both may be empty.
	PublicURL, SupportURL string
}

// Service is one gateway's part in sending events. It is safe for concurrent use.
type Service struct {
	opts             Options
	db               pg.Timed
	keys             keyring.Ring
	tenant, operator *bearer.Fetcher
	attempts         *prometheus.CounterVec
}

// New returns a Service. It does no I/O.
func New(o Options) (*Service, error) {
	keys, err := keyring.New(keyring.Webhooks, o.StorageKeys...)
	if err != nil {
		return nil, err
	}
	return &Service{
		opts: o, db: pg.Timed{Pool: o.Pool, Timeout: databaseTimeout}, keys: keys,
		tenant:   bearer.NewFetcher(bearer.FetcherConfig{Networks: o.Networks}),
		operator: bearer.NewFetcher(bearer.FetcherConfig{Networks: slices.Concat(o.Networks, o.OperatorNetworks)}),
		attempts: promauto.With(o.Metrics).NewCounterVec(prometheus.CounterOpts{
			Name: "queengate_webhook_attempts_total", Help: "Webhook requests by the resulting status: delivered, pending (will be retried) or failed.",
		}, []string{"status"}),
	}, nil
}

// CheckURL refuses a URL that a webhook could never reach. The error is meant for the user.
func (s *Service) CheckURL(url string, ofOperator bool) error {
	return s.fetcher(ofOperator).CheckURL(url)
}

func (s *Service) fetcher(ofOperator bool) *bearer.Fetcher {
	if ofOperator {
		return s.operator
	}
	return s.tenant
}

// Run sends due deliveries until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	var reencrypting sync.WaitGroup
	defer reencrypting.Wait()
	if len(s.keys) > 1 {
		reencrypting.Go(func() { s.runReencryption(ctx) })
	}
	s.runSenders(ctx)
	return nil
}

func (s *Service) runReencryption(ctx context.Context) {
	for range wait.NowAndEvery(ctx, reencryptionRetry) {
		err := s.reencrypt(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}
		s.opts.Log.Warn("cannot re-encrypt webhook secrets; will retry", "err", err)
	}
}

func (s *Service) site() eventtext.Site {
	return eventtext.Site{PublicURL: s.opts.PublicURL, SupportURL: s.opts.SupportURL}
}
