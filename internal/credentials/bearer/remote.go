package bearer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/internal/wait"
)

// RemoteConfig describes keys that are fetched. Zero durations take the defaults named.
type RemoteConfig struct {
	URL        string        // of a JSON Web Key Set; https, or http on loopback; without user and password
	Source     Source        // where the set comes from instead of URL
	Algorithms []string      // keys that fit none of them are left out
	Refresh    time.Duration // 1 h: how often the set is fetched again
	Timeout    time.Duration // 5 s for one fetch
	Pause      time.Duration // 5 s: how long after a fetch a token with an unknown key id causes no other
	MaxAge     time.Duration // how long a set is used after it was last fetched; 0: for good
	Changed    func()        // called after the set in use has changed, without a lock; may be nil
	Log        *slog.Logger
	Backup     Backup // may be nil
}

// Backup keeps the last fetched set outside the process.
type Backup interface {
	// Save is called after each successful fetch, and must not block.
	Save(set []byte, fetched time.Time)
	// SaveFailure is called after each failed fetch with its PublicCause, and must not block.
	SaveFailure(cause string, at time.Time)
	// Load is called after each failed fetch. It returns nil if it has no set.
	Load(ctx context.Context) (set []byte, age time.Duration)
}

// Source fetches a key set. It bounds what it reads, and its errors hold nothing of it.
type Source func(ctx context.Context) ([]byte, error)

// DefaultMaxAge is how long servers use fetched keys while their address fails.
const DefaultMaxAge = 24 * time.Hour

const (
	defaultRefresh = time.Hour
	defaultTimeout = 5 * time.Second

	// defaultPause makes a flood of made-up key ids cost the keys' owner a request every five seconds.
	defaultPause = 5 * time.Second

	maxSetBytes = 1 << 20

	fetchStep = "fetch keys: "
)

// Remote is a set of public keys behind an address. Run, or whoever calls Tend, keeps it fresh; Find may fetch too. New does
// no I/O. Safe for concurrent use.
type Remote struct {
	cfg RemoteConfig

	set  atomic.Pointer[keySet] // nil until the first good fetch
	good atomic.Int64           // when the last good fetch began, in nanoseconds since 1970

	fetches, failures atomic.Uint64

	mu      sync.Mutex    // guards what follows
	flight  chan struct{} // of the fetch under way, closed when it has ended; nil when there is none
	next    time.Time     // no fetch on demand before it
	due     time.Time     // of the next fetch by the interval; zero: at once
	backoff time.Duration // until the fetch after the next failure
	failure error         // of the last fetch; nil when it was good
}

// NewRemote returns a Remote without keys, or what is wrong with its configuration.
func NewRemote(cfg RemoteConfig) (*Remote, error) {
	if cfg.Source == nil {
		u, err := url.Parse(cfg.URL)
		switch {
		case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "":
			return nil, errors.New("want an address that begins with https:// or http://")
		case u.User != nil:
			return nil, errors.New("want an address without user and password")
		case u.Scheme == "http" && !parse.IsLoopback(u.Hostname()):
			return nil, errors.New("write https:// instead of http://, which lets anyone on the network path replace the keys")
		}
	}
	if cfg.Refresh < 0 || cfg.Timeout < 0 || cfg.Pause < 0 || cfg.MaxAge < 0 {
		return nil, errors.New("want times above 0")
	}
	cfg.Refresh = cmp.Or(cfg.Refresh, defaultRefresh)
	cfg.Timeout = cmp.Or(cfg.Timeout, defaultTimeout)
	cfg.Pause = cmp.Or(cfg.Pause, defaultPause)
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Source == nil {
		client := &http.Client{
			// Where the keys are is the operator's word; the place itself may not send us elsewhere.
			CheckRedirect: noRedirects,
			Transport:     &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, TLSHandshakeTimeout: cfg.Timeout},
		}
		cfg.Source = func(ctx context.Context) ([]byte, error) { return get(ctx, client, cfg.URL, maxSetBytes) }
	}
	return &Remote{cfg: cfg, backoff: cfg.Pause}, nil
}

// Run fetches the keys at once and then by the interval, a failed fetch sooner: after the pause, doubling up to the
// interval. It never fails: without keys tokens are refused with KeysUnavailable. It returns when ctx ends.
func (r *Remote) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		wait.Sleep(ctx, time.Until(r.Tend(ctx, time.Now())))
	}
	return nil
}

// Tend fetches the keys if that is due at now, by the interval or after a failure, and returns when it is due next. It
// blocks for one fetch at most.
func (r *Remote) Tend(ctx context.Context, now time.Time) (due time.Time) {
	r.mu.Lock()
	due = r.due
	r.mu.Unlock()
	if !now.Before(due) {
		// A failure is logged there and makes the next one due sooner.
		_ = r.refresh(ctx, now, false)
		r.mu.Lock()
		due = r.due
		r.mu.Unlock()
	}
	return due
}

// Find implements Keys. If no key may have signed the token, it calls Refresh and looks again.
func (r *Remote) Find(kid, alg string, now time.Time) ([]Key, error) {
	keys, err := r.find(kid, alg, now)
	if err == nil {
		return keys, nil
	}
	r.Refresh(now)
	return r.find(kid, alg, now)
}

// Refresh fetches the keys, unless that has just been done. Concurrent callers share the fetch, and wait as long as it may take.
func (r *Remote) Refresh(now time.Time) {
	_ = r.refresh(context.Background(), now, true) // it logs a failure
}

// Known returns the keys that are there, without a look at the address: for who must not wait.
func (r *Remote) Known() Keys { return known{r} }

type known struct{ remote *Remote }

// Find implements Keys; it does not block.
func (k known) Find(kid, alg string, now time.Time) ([]Key, error) {
	return k.remote.find(kid, alg, now)
}

// Generation implements Keys.
func (k known) Generation() uint64 { return k.remote.Generation() }

func (r *Remote) find(kid, alg string, now time.Time) ([]Key, error) {
	if !r.Usable(now) {
		return nil, Refuse(KeysUnavailable, r.Failure())
	}
	keys := r.set.Load().candidates(kid, alg)
	if keys == nil {
		return nil, Refuse(UnknownKey, nil)
	}
	return keys, nil
}

// Failure returns the error of the last fetch, or nil.
func (r *Remote) Failure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failure
}

// Usable reports whether there is a set, and one that is not too old at now.
func (r *Remote) Usable(now time.Time) bool {
	return r.set.Load() != nil && (r.cfg.MaxAge == 0 || now.UnixNano()-r.good.Load() <= int64(r.cfg.MaxAge))
}

// Generation implements Keys; 0 before the first good fetch.
func (r *Remote) Generation() uint64 {
	if s := r.set.Load(); s != nil {
		return s.generation
	}
	return 0
}

// RemoteStats are counts since the start.
type RemoteStats struct {
	Keys              int // in use now
	Fetches, Failures uint64
}

// Stats returns the counts of the moment.
func (r *Remote) Stats() RemoteStats {
	s := RemoteStats{Fetches: r.fetches.Load(), Failures: r.failures.Load()}
	if set := r.set.Load(); set != nil {
		s.Keys = len(set.keys)
	}
	return s
}

// refresh fetches the set, or waits for the fetch under way, and returns how that ended. On demand it does nothing when
// the last fetch began a moment before now.
func (r *Remote) refresh(ctx context.Context, now time.Time, onDemand bool) error {
	r.mu.Lock()
	if flight := r.flight; flight != nil {
		r.mu.Unlock()
		<-flight
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.failure
	}
	if onDemand && now.Before(r.next) {
		defer r.mu.Unlock()
		return r.failure
	}
	done := make(chan struct{})
	r.flight, r.next = done, now.Add(r.cfg.Pause)
	r.mu.Unlock()
	generation := r.Generation()
	err := r.fetchSet(ctx, now)
	if err != nil && r.cfg.Backup != nil && ctx.Err() == nil {
		r.cfg.Backup.SaveFailure(PublicCause(err), now)
		r.loadBackup(ctx, now)
	}
	changed := r.Generation() != generation
	r.mu.Lock()
	r.noteLocked(ctx, err)
	r.flight, r.failure = nil, err
	if err == nil {
		r.due = now.Add(r.cfg.Refresh - time.Duration(rand.Int64N(int64(r.cfg.Refresh)/10+1))) // a fleet does not ask in step
		r.backoff = r.cfg.Pause
	} else {
		r.due = now.Add(min(r.backoff, r.cfg.Refresh))
		r.backoff = min(2*r.backoff, r.cfg.Refresh)
	}
	close(done)
	r.mu.Unlock()
	if changed && r.cfg.Changed != nil {
		r.cfg.Changed()
	}
	return err
}

// noteLocked counts a fetch and logs what is news: the first failure of a row, and its end.
func (r *Remote) noteLocked(ctx context.Context, err error) {
	r.fetches.Add(1)
	switch {
	case err == nil:
		if r.failure != nil {
			r.cfg.Log.Info("the JWKS is available again")
		}
	case ctx.Err() != nil: // we stop
	default:
		r.failures.Add(1)
		level := slog.LevelDebug
		if r.failure == nil {
			level = slog.LevelWarn
		}
		r.cfg.Log.Log(ctx, level, "cannot fetch the JWKS; keeping the known keys", "err", err)
	}
}

// fetchSet replaces the set by the source's, if that is good.
func (r *Remote) fetchSet(ctx context.Context, now time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	body, err := r.cfg.Source(ctx)
	if err != nil {
		return fmt.Errorf(fetchStep+"%w", err)
	}
	if err := r.use(body, now); err != nil {
		return err
	}
	if r.cfg.Backup != nil {
		r.cfg.Backup.Save(r.set.Load().text, now)
	}
	return nil
}

// loadBackup replaces the set by the saved one, if that was fetched later. It keeps its age, so it expires at the same time.
func (r *Remote) loadBackup(ctx context.Context, now time.Time) {
	body, age := r.cfg.Backup.Load(ctx)
	fetched := now.Add(-age)
	if body == nil || fetched.UnixNano() <= r.good.Load() {
		return
	}
	if err := r.use(body, fetched); err != nil {
		r.cfg.Log.Warn("cannot use the saved JWKS", "err", err)
	}
}

// use makes a JSON Web Key Set the current one, unless parseSet refuses it.
func (r *Remote) use(body []byte, fetched time.Time) error {
	set, skipped, err := parseSet(body, r.cfg.Algorithms)
	if err != nil {
		return err
	}
	if old := r.set.Load(); old == nil || !bytes.Equal(old.text, set.text) {
		set.generation = r.Generation() + 1
		r.set.Store(set)
		r.cfg.Log.Info("the JWKS has changed", "keys", len(set.keys))
		for _, err := range skipped {
			r.cfg.Log.Debug("ignoring an unusable key in the JWKS", "err", err)
		}
	}
	r.good.Store(fetched.UnixNano())
	return nil
}
