package auth

import (
	"bytes"
	"context"
	"maps"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
)

// KeyStore keeps issuers' fetched keys outside the process. See plans.IssuerKeyStore.
type KeyStore interface {
	Save(ctx context.Context, i *plans.Issuer, set []byte, age time.Duration) error
	SaveFailure(ctx context.Context, i *plans.Issuer, cause string, age time.Duration) error
	Load(ctx context.Context, i *plans.Issuer) (set []byte, age time.Duration, err error)
}

const (
	storeTimeout = 2 * time.Second
	saveRetry    = time.Second
)

// keySaver writes fetched keys to the store in the background. It retries until that succeeds, because the stored set may have a
// key that the issuer has removed. Safe for concurrent use.
type keySaver struct {
	cfg  ExternalConfig
	wake chan struct{} // capacity 1

	mu      sync.Mutex // guards unsaved
	unsaved map[outcome]*fetchedKeys
}

// outcome keeps an issuer's failure from replacing its unsaved set.
type outcome struct {
	issuer uuid.UUID
	failed bool
}

// fetchedKeys has either a set or the cause of a failure.
type fetchedKeys struct {
	issuer  *plans.Issuer
	set     []byte
	failure string
	at      time.Time
}

func (k *fetchedKeys) saveTo(ctx context.Context, store KeyStore) error {
	if k.set == nil {
		return store.SaveFailure(ctx, k.issuer, k.failure, time.Since(k.at))
	}
	return store.Save(ctx, k.issuer, k.set, time.Since(k.at))
}

func newKeySaver(cfg ExternalConfig) *keySaver {
	return &keySaver{cfg: cfg, wake: make(chan struct{}, 1), unsaved: map[outcome]*fetchedKeys{}}
}

func (s *keySaver) add(keys *fetchedKeys) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unsaved[outcome{keys.issuer.ID, keys.set == nil}] = keys
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// run saves keys until ctx ends, and then once more.
func (s *keySaver) run(ctx context.Context) {
	var retry <-chan time.Time // nil unless the last attempt failed
	for ctx.Err() == nil {
		select {
		case <-s.wake:
		case <-retry:
		case <-ctx.Done():
			continue
		}
		err := s.flush(ctx)
		if err == nil || ctx.Err() != nil {
			retry = nil
			continue
		}
		if retry == nil {
			s.cfg.Log.Warn("cannot save the keys of issuers; will retry", "err", err)
		}
		retry = time.After(saveRetry)
	}
	_ = s.flush(context.WithoutCancel(ctx)) // nothing can be done about a failure now
}

func (s *keySaver) flush(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	s.mu.Lock()
	unsaved := maps.Clone(s.unsaved)
	s.mu.Unlock()
	for id, keys := range unsaved {
		if err := keys.saveTo(ctx, s.cfg.Store); err != nil {
			return err
		}
		s.mu.Lock()
		if s.unsaved[id] == keys {
			delete(s.unsaved, id)
		}
		s.mu.Unlock()
	}
	return nil
}

// keyBackup is the bearer.Backup of one issuer. Its Remote makes one call at a time.
type keyBackup struct {
	saver  *keySaver
	issuer *plans.Issuer
	last   *fetchedKeys
}

// Save implements bearer.Backup.
func (b *keyBackup) Save(set []byte, fetched time.Time) {
	b.add(&fetchedKeys{issuer: b.issuer, set: set, at: fetched})
}

// SaveFailure implements bearer.Backup.
func (b *keyBackup) SaveFailure(cause string, at time.Time) {
	b.add(&fetchedKeys{issuer: b.issuer, failure: cause, at: at})
}

// add saves an unchanged result less often, because anyone can cause a fetch every few seconds.
func (b *keyBackup) add(next *fetchedKeys) {
	unchanged := b.last != nil && bytes.Equal(b.last.set, next.set) && b.last.failure == next.failure
	if unchanged && next.at.Sub(b.last.at) < b.saver.cfg.Refresh/2 {
		return
	}
	b.last = next
	b.saver.add(next)
}

// Load implements bearer.Backup.
func (b *keyBackup) Load(ctx context.Context) ([]byte, time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	set, age, err := b.saver.cfg.Store.Load(ctx, b.issuer)
	if err != nil {
		b.saver.cfg.Log.Debug("cannot read the saved keys of an issuer", "issuer", b.issuer.URL, "err", err)
		return nil, 0
	}
	return set, age
}
