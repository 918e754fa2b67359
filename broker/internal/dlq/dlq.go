// Package dlq serves the dead-letter routes and runs redrives.
package dlq

import (
	"context"
	"log/slog"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/internal/batch"
	"github.com/queengate/queengate/broker/internal/cache"
	"github.com/queengate/queengate/broker/internal/hint"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/payload"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// Store is the part of the message store that this package uses.
type Store interface {
	Lookup(ctx context.Context, tenant uuid.UUID, pairs []store.Pair) ([]store.Partition, error)
	BrowsePartition(ctx context.Context, tenant, uid uuid.UUID) (*store.BrowsePartition, error)
	Message(ctx context.Context, l *store.BrowsePartition, transactionID string) (*store.StoredMessage, error)
	Letters(ctx context.Context, tenant uuid.UUID, f store.LetterFilter, after store.LetterKey, limit, skip, maxBytes int) (page []store.Letter, more bool, err error)
	LettersByID(ctx context.Context, tenant uuid.UUID, ids []uuid.UUID) ([]store.Letter, error)
	Letter(ctx context.Context, tenant, id uuid.UUID) (*store.Letter, error)
	LetterAt(ctx context.Context, tenant, partition uuid.UUID, transactionID, group string) (*store.Letter, error)
	LetterSignatures(ctx context.Context, tenant uuid.UUID, queue string, newest int) ([]store.LetterSignature, error)
	CountLetters(ctx context.Context, tenant uuid.UUID, f store.LetterFilter, limit int) (int64, error)
	Redrives(ctx context.Context, tenant uuid.UUID, queue string, state store.RedriveState, limit int) ([]*store.Redrive, error)
	DeleteLettersAt(ctx context.Context, tenant, partition uuid.UUID, transactionID, group string) (deleted int64, err error)
	PurgeLetters(ctx context.Context, tenant uuid.UUID, f store.LetterFilter, limit int) (deleted int64, err error)
	DeadLetterHead(ctx context.Context, tenant uuid.UUID, m *store.StoredMessage, group, reason string) (store.HeadVerdict, error)
	MoveLetters(ctx context.Context, m *store.Move) (store.MoveVerdict, error)
	StartRedrive(ctx context.Context, r *store.Redrive) (*store.Redrive, error)
	Redrive(ctx context.Context, tenant, id uuid.UUID) (*store.Redrive, error)
	CancelRedrive(ctx context.Context, tenant, id uuid.UUID) (*store.Redrive, error)
	ClaimRedrive(ctx context.Context, holder string) (*store.Redrive, error)
	RedrivePage(ctx context.Context, r *store.Redrive, limit int) ([]store.RedriveItem, error)
	Twins(ctx context.Context, r *store.Redrive, letters []uuid.UUID) ([]store.Twin, error)
	SettleRedrive(ctx context.Context, r *store.Redrive, upTo store.LetterKey, failed int) (held bool, err error)
	RenewRedrive(ctx context.Context, r *store.Redrive) (held bool, err error)
	ReleaseRedrive(ctx context.Context, r *store.Redrive) error
	FinishRedrive(ctx context.Context, r *store.Redrive, state store.RedriveState, reason string) error
	Sidecar(ctx context.Context, read store.SidecarRead, each func(store.SidecarRow)) (store.Watermark, error)
	MessageAt(ctx context.Context, l *store.BrowsePartition, offset int64) (*store.StoredMessage, error)
	Deliveries(ctx context.Context, l *store.BrowsePartition, offset int64) (map[string]wire.Delivery, error)
	DeleteLetter(ctx context.Context, tenant, partition uuid.UUID, transactionID, group string, id uuid.UUID) (deleted int64, err error)
	ForceDeadLetterHead(ctx context.Context, tenant uuid.UUID, m *store.StoredMessage, group, reason string) (store.HeadVerdict, error)
}

// API serves the routes of this package.
type API struct {
	DB         Store
	Log        *slog.Logger
	Names      *cache.Names
	Provisions *batch.Provisioner
	Payloads   *payload.Cipher
	Redrives   *Runs
	RetryPause time.Duration // after a redrive step is rolled back; doubles with each retry

	PushesOpen func(now time.Time) error     // fails during push maintenance
	OnPushed   func([]groupcommit.Committed) // messages were committed
	OnCreated  func(*store.Partition)        // a partition may be new
	OnReleased func(hint.Released)           // a group can claim a partition again
}

// Routes returns the handlers.
func (api *API) Routes() httpapi.Routes {
	return httpapi.Routes{
		wire.OpDeleteMessage:        api.deleteMessage,
		wire.OpRetryMessage:         api.retryMessage,
		wire.OpDeadLetterMessage:    api.deadLetterMessage,
		wire.OpListDeadLetters:      api.listDeadLetters,
		wire.OpPurgeDeadLetters:     api.purgeDeadLetters,
		wire.OpReplayDeadLetter:     api.replayDeadLetter,
		wire.OpRedrive:              api.startRedrive,
		wire.OpListRedrives:         api.listRedrives,
		wire.OpRedriveStatus:        api.redriveStatus,
		wire.OpCancelRedrive:        api.cancelRedrive,
		wire.OpDeadLetterSignatures: api.deadLetterSignatures,
	}
}
