package auth

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/plans"
)

// ExternalConfig says how the keys of tenants' issuers are fetched. Zero durations take the defaults named.
type ExternalConfig struct {
	Fetcher *bearer.Fetcher // what may be asked
	Refresh time.Duration   // 15 min: how often the keys of an issuer in use are fetched again
	MaxAge  time.Duration   // 24 h: how long they are used while they cannot be fetched; at least Refresh
	Store   KeyStore        // keeps fetched keys across restarts; nil: they are not kept
	Log     *slog.Logger
	Metrics prometheus.Registerer // nil: none
}

const (
	defaultIssuerRefresh = 15 * time.Minute
	defaultIssuerMaxAge  = bearer.DefaultMaxAge

	// issuerPause is how long after one fetch a token with an unknown key id causes no other. Other services share the
	// issuer with us.
	issuerPause = 10 * time.Second
	// issuerTimeout bounds one fetch, discovery included, and with it the wait of the tokens that caused it.
	issuerTimeout = 5 * time.Second
	// inUse is how long after its last token an issuer's keys are still kept fresh.
	inUse = time.Hour
	// tendInterval is how often one looks which keys are due, and tendAtOnce how many are fetched side by side: issuers
	// that answer slowly hold up few others.
	tendInterval = 5 * time.Second
	tendAtOnce   = 32
)

// sources are the keys of the tenants' issuers that have been used. Safe for concurrent use.
type sources struct {
	cfg             ExternalConfig
	changed         func()
	fetched, failed prometheus.Counter
	saver           *keySaver // nil without a Store

	mu       sync.Mutex // guards byTenant
	byTenant map[uuid.UUID][]*source
}

// source is the keys of one issuer.
type source struct {
	issuer *plans.Issuer // as it was when the source was created
	keys   *bearer.Remote
	used   atomic.Int64 // nanoseconds since 1970, to the minute
}

// serves reports whether these are the keys of i, which may be nil. An issuer whose rules or audiences change keeps its keys.
func (s *source) serves(i *plans.Issuer) bool {
	own := s.issuer
	return i != nil && i.ID == own.ID && i.URL == own.URL && i.KeysURL == own.KeysURL && i.InlineKeys == own.InlineKeys &&
		slices.Equal(i.Algorithms, own.Algorithms)
}

func newSources(cfg ExternalConfig) *sources {
	if cfg.Refresh == 0 {
		cfg.Refresh = defaultIssuerRefresh
	}
	if cfg.MaxAge == 0 {
		cfg.MaxAge = defaultIssuerMaxAge
	}
	cfg.MaxAge = max(cfg.MaxAge, cfg.Refresh)
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	ss := &sources{cfg: cfg, byTenant: map[uuid.UUID][]*source{}}
	if cfg.Store != nil {
		ss.saver = newKeySaver(cfg)
	}
	ss.registerMetrics(cfg.Metrics)
	return ss
}

// of returns the source of an issuer's keys, and notes its use. It does no I/O. A new source replaces those of the tenant's changed
// and deleted issuers, so a tenant never has more sources than it may have issuers.
func (ss *sources) of(snap *plans.Snapshot, i *plans.Issuer, now time.Time) (*source, error) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	known := ss.byTenant[i.Tenant]
	for _, s := range known {
		if s.serves(i) {
			s.touch(now)
			return s, nil
		}
	}
	keys, err := ss.newKeys(i, now)
	if err != nil {
		return nil, err
	}
	s := &source{issuer: i, keys: keys}
	s.touch(now)
	known = slices.DeleteFunc(known, func(old *source) bool { return !old.serves(snap.Issuer(i.Tenant, old.issuer.URL)) })
	ss.byTenant[i.Tenant] = append(known, s)
	return s, nil
}

func (ss *sources) newKeys(i *plans.Issuer, now time.Time) (*bearer.Remote, error) {
	if i.InlineKeys != "" {
		return inlineKeys(i, now)
	}
	fetch := ss.cfg.Fetcher.KeySet(i.KeysURL)
	if i.KeysURL == "" {
		fetch = ss.cfg.Fetcher.Discovered(i.URL)
	}
	cfg := bearer.RemoteConfig{
		Source: ss.counting(fetch), Algorithms: i.Algorithms, Refresh: ss.cfg.Refresh, MaxAge: ss.cfg.MaxAge, Pause: issuerPause,
		Timeout: issuerTimeout, Changed: ss.keysChanged, Log: ss.cfg.Log.With("tenant_id", i.Tenant, "issuer", i.URL),
	}
	if ss.saver != nil {
		cfg.Backup = &keyBackup{saver: ss.saver, issuer: i}
	}
	return bearer.NewRemote(cfg)
}

// inlineKeys returns the keys in an issuer's settings. They are ready at once, and never expire.
func inlineKeys(i *plans.Issuer, now time.Time) (*bearer.Remote, error) {
	read := func(context.Context) ([]byte, error) { return []byte(i.InlineKeys), nil }
	keys, err := bearer.NewRemote(bearer.RemoteConfig{Source: read, Algorithms: i.Algorithms, Pause: issuerPause})
	if err == nil {
		keys.Refresh(now)
	}
	return keys, err
}

func (ss *sources) keysChanged() {
	if ss.changed != nil {
		ss.changed()
	}
}

// run keeps the keys of issuers in use fresh, and forgets those of issuers that nobody uses, until ctx ends.
func (ss *sources) run(ctx context.Context) {
	var saving sync.WaitGroup
	defer saving.Wait()
	if ss.saver != nil {
		saving.Go(func() { ss.saver.run(ctx) })
	}
	for now := range wait.Every(ctx, tendInterval) {
		ss.tend(ctx, now)
	}
}

func (ss *sources) tend(ctx context.Context, now time.Time) {
	ss.forget(now)
	var fetching errgroup.Group
	fetching.SetLimit(tendAtOnce)
	for _, s := range ss.inUse(now) {
		fetching.Go(func() error {
			s.keys.Tend(ctx, now)
			return nil
		})
	}
	// No member fails.
	_ = fetching.Wait()
}

// forget drops the sources whose keys are of no use any more: of issuers that are gone, and of those without a token for as
// long as keys are used.
func (ss *sources) forget(now time.Time) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	for tenant, known := range ss.byTenant {
		ss.byTenant[tenant] = slices.DeleteFunc(known, func(s *source) bool { return s.idle(now) > ss.cfg.MaxAge })
	}
	maps.DeleteFunc(ss.byTenant, func(_ uuid.UUID, known []*source) bool { return len(known) == 0 })
}

// inUse returns the sources whose keys should be fresh.
func (ss *sources) inUse(now time.Time) []*source {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	var used []*source
	for _, known := range ss.byTenant {
		for _, s := range known {
			if s.idle(now) < inUse {
				used = append(used, s)
			}
		}
	}
	return used
}

// idle is for how long no token of the issuer has come.
func (s *source) idle(now time.Time) time.Duration { return now.Sub(time.Unix(0, s.used.Load())) }

// usable counts the sources in use by whether their keys can be used.
func (ss *sources) usable(now time.Time) (yes, no int) {
	for _, s := range ss.inUse(now) {
		if s.keys.Usable(now) {
			yes++
		} else {
			no++
		}
	}
	return yes, no
}

// touch notes that a token of the issuer is used.
func (s *source) touch(now time.Time) {
	if at := now.UnixNano(); at-s.used.Load() > int64(time.Minute) {
		s.used.Store(at)
	}
}

// stillServes reports whether the keys are those of that generation, and not too old. It notes the use.
func (s *source) stillServes(generation uint64, now time.Time) bool {
	s.touch(now)
	return s.keys.Generation() == generation && s.keys.Usable(now)
}
