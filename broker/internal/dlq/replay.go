package dlq

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/internal/dedup"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// A replay appends a dead letter to a partition and deletes it, in one transaction. The new transaction id derives
// from the dead letter's id, so repeating a replay adds no second message. In the original's partition, only the group
// that gave it up receives it. Redrives move dead letters the same way.

// replayTries limits attempts when the destination is concurrently deleted or switched to encryption.
const replayTries = 3

var errNoReader = wire.Errorf(wire.Conflict, "the dead letter's consumer group no longer reads this queue, "+
	"so nobody would get the replay; start that group again, name another destination, or push the payload")

// replayDeadLetter replays the dead letter with the id of the path, to another partition when the body names one.
func (api *API) replayDeadLetter(x *httpapi.Exchange) error {
	id, err := uuid.Parse(x.Params[0])
	if err != nil || len(x.Params[0]) != 36 {
		return wire.Errorf(wire.InvalidRequest, "the id is not a UUID")
	}
	to, err := x.Parser.ScanReplay(x.Body)
	if err != nil {
		return err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	l, err := api.DB.Letter(ctx, x.Caller.Tenant, id)
	if err != nil {
		return replayFailed(x, id, err)
	}
	if l == nil {
		return letterGone(x, id)
	}
	return api.replay(x, l, store.Pair(to))
}

// retryMessage replays the newest dead letter of a message.
func (api *API) retryMessage(x *httpapi.Exchange) error {
	to, err := x.Parser.ScanReplay(x.Body)
	if err != nil {
		return err
	}
	if to != (wire.Destination{}) {
		return wire.Errorf(wire.InvalidRequest, "a retry goes back to where the message came from; POST /api/v1/dlq/:id/replay takes a destination")
	}
	at, err := ParseAddress(x)
	if err != nil {
		return err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	l, err := api.DB.LetterAt(ctx, x.Caller.Tenant, at.Partition, at.TransactionID, "")
	if err != nil {
		return err
	}
	if l == nil {
		return messageMissing(x, "Message not found in dead letter queue")
	}
	return api.replay(x, l, store.Pair{})
}

// replay moves one dead letter and responds.
func (api *API) replay(x *httpapi.Exchange, l *store.Letter, to store.Pair) error {
	if err := api.PushesOpen(x.Begin); err != nil {
		return x.FailWith(replayRefusal{Result: "maintenance", ID: l.ID, Removed: new(false)}, err)
	}
	switch {
	case l.Group == wire.TimerGroup:
		return wire.Errorf(wire.InvalidRequest, "dead letters of timers cannot be replayed")
	case l.Payload == nil:
		return wire.Errorf(wire.InvalidRequest, "retention has removed the payload: nothing is left to replay")
	}
	for range replayTries {
		part, err := api.destination(x, l, to)
		if err != nil {
			return replayFailed(x, l.ID, err)
		}
		if part.ID == 0 {
			return letterGone(x, l.ID) // deleted with its partition
		}
		m, err := api.newMove(x.Caller.Tenant, part, x.Caller.Subject, []store.Letter{*l})
		if err != nil {
			return replayFailed(x, l.ID, err)
		}
		if m.Verified, _, err = api.scanDuplicates(x.TenantContext(), part, m.Letters); err != nil {
			return replayFailed(x, l.ID, err)
		}
		v, err := api.move(x.TenantContext(), m)
		if err != nil {
			return replayFailed(x, l.ID, err)
		}
		switch v.Outcome {
		case store.MoveDone:
			return replyReplayed(x, l, &part, wire.Queued, v.Base, v.CreatedAt)
		case store.MoveDuplicate:
			return replyReplayed(x, l, &part, wire.Duplicate, v.Dups[0].Offset, v.Dups[0].CreatedAt)
		case store.MoveChanged:
			return letterGone(x, l.ID)
		case store.MoveNoReader:
			return replayFailed(x, l.ID, errNoReader)
		}
		api.Names.Forget(x.Caller.Tenant, part.Queue)
	}
	return replayFailed(x, l.ID, wire.Errorf(wire.NotFound, "the queue is being deleted or configured"))
}

// destination finds where a dead letter goes: the named partition, which is created under the caller's caps if need be, or
// the one it came from, which has ID 0 when it is gone.
func (api *API) destination(x *httpapi.Exchange, l *store.Letter, to store.Pair) (store.Partition, error) {
	version := api.Names.Version()
	ctx, cancel := x.DBContext()
	defer cancel()
	var found []store.Partition
	var err error
	if to == (store.Pair{}) {
		found, err = api.DB.Lookup(ctx, x.Caller.Tenant, []store.Pair{{Queue: l.Queue, Partition: l.Partition}})
	} else {
		found, err = api.Provisions.Do(x.Caller.Tenant, []store.Pair{to}, x.Caller.Caps)
	}
	if err != nil {
		return store.Partition{}, err
	}
	api.Names.Put(version, found)
	if found[0].ID != 0 {
		api.OnCreated(&found[0])
	}
	return found[0], nil
}

// newMove encodes dead letters, in order. If any was encrypted, all are encrypted for the destination,
// whatever its queue's setting. It fails with wire.EncryptionKeyMissing or wire.MessageCorrupt.
func (api *API) newMove(tenant uuid.UUID, to store.Partition, producer string, letters []store.Letter) (*store.Move, error) {
	m := &store.Move{Tenant: tenant, Partition: to, Sealed: to.Encrypted}
	frames := make([]segment.Frame, len(letters))
	for i := range letters {
		l := &letters[i]
		payload, err := api.Payloads.OpenDeadLetter(tenant, l)
		if err != nil {
			return nil, err
		}
		m.Sealed = m.Sealed || seal.Is(l.Payload)
		m.Letters = append(m.Letters, l.ID)
		m.RawBytes += int64(len(payload))
		frames[i] = segment.Frame{TransactionID: store.LetterPrefix + l.ID.String(), Payload: payload, ProducerSub: producer}
	}
	if m.Sealed {
		var err error
		if frames, err = api.Payloads.SealAll(&to, frames); err != nil {
			return nil, err
		}
	}
	m.Blob, m.Hashes, m.IDRanges = segment.EncodeSplit(nil, frames), segment.AppendHashes(nil, frames), dedup.Encode(frames)
	return m, nil
}

// scanDuplicates reads the partition's recent transaction ids without a lock, so that the check under the lock covers
// only newer ones. It returns how far it read and which dead letters are already in the log.
func (api *API) scanDuplicates(ctx context.Context, to store.Partition, letters []uuid.UUID) (verified store.Watermark, seen map[uuid.UUID]bool, err error) {
	if to.DedupWindow == 0 {
		return store.Watermark{}, nil, nil
	}
	wanted := make(map[store.Hash]uuid.UUID, len(letters))
	for _, id := range letters {
		wanted[segment.HashID(store.LetterPrefix+id.String())] = id
	}
	ctx, cancel := context.WithTimeout(ctx, dedupScanTimeout)
	defer cancel()
	read := store.SidecarRead{Tenant: to.Tenant, Partition: to.ID, Window: to.DedupWindow, After: -1}
	verified, err = api.DB.Sidecar(ctx, read, func(row store.SidecarRow) {
		for h := row.Hashes; len(h) >= 16; h = h[16:] {
			if id, ok := wanted[store.Hash(h[:16])]; ok {
				if seen == nil {
					seen = map[uuid.UUID]bool{}
				}
				seen[id] = true
			}
		}
	})
	if len(seen) > 0 && len(letters) == 1 {
		verified = store.Watermark{} // let the database find the duplicate and return the original
	}
	return verified, seen, err
}

// dedupScanTimeout bounds the reading of a partition's transaction ids: an hour at thousands a second takes seconds.
const dedupScanTimeout = 20 * time.Second

// move runs one move and announces the committed messages.
func (api *API) move(ctx context.Context, m *store.Move) (store.MoveVerdict, error) {
	ctx, cancel := context.WithTimeout(ctx, httpapi.DBTimeout)
	defer cancel()
	v, err := api.DB.MoveLetters(ctx, m)
	if err == nil && v.Outcome == store.MoveDone {
		api.OnPushed([]groupcommit.Committed{{
			Partition: m.Partition.ID, QueueID: m.Partition.QueueID, Tenant: m.Tenant, Queue: m.Partition.Queue,
			LastOffset: v.LastOffset, Count: len(m.Letters),
		}})
	}
	return v, err
}

// replyReplayed writes the response to a successful replay.
func replyReplayed(x *httpapi.Exchange, l *store.Letter, to *store.Partition, status wire.Verdict, offset int64, created time.Time) error {
	result, stored := "moved", "1"
	if status == wire.Duplicate {
		result, stored = "duplicate", "0"
	}
	x.Ctx.Response.Header.Set(wire.HeaderStored, stored)
	type pushResult struct {
		Index         int          `json:"index"`
		MessageID     uuid.UUID    `json:"message_id"`
		TransactionID string       `json:"transaction_id"`
		Queue         string       `json:"queueName"`
		Status        wire.Verdict `json:"status"`
		Offset        int64        `json:"offset"`
	}
	pushed := pushResult{0, segment.MessageID(created, offset, to.ID), store.LetterPrefix + l.ID.String(), to.Queue, status, offset}
	return x.JSONVerbatim(struct {
		Success    bool             `json:"success"`
		Result     string           `json:"result"`
		Queue      string           `json:"queue"`
		Partition  string           `json:"partition"`
		Group      string           `json:"consumerGroup"`
		ID         uuid.UUID        `json:"dlqId"`
		Original   httpapi.Optional `json:"originalTransactionId"`
		ReplayedAs pushResult       `json:"replayedAs"`
		Removed    bool             `json:"dlqRowRemoved"`
	}{true, result, to.Queue, to.Name, l.Group, l.ID, httpapi.Optional(l.TransactionID), pushed, true})
}

// replayRefusal is the members that start a replay's error body.
type replayRefusal struct {
	Success bool      `json:"success"`
	Result  string    `json:"result"`
	ID      uuid.UUID `json:"dlqId"`
	Removed *bool     `json:"dlqRowRemoved"` // nil if the outcome is unknown
	Message string    `json:"message,omitempty"`
}

// replayFailed adds to err's response whether the dead letter was removed.
func replayFailed(x *httpapi.Exchange, id uuid.UUID, err error) error {
	refusal := replayRefusal{Result: "failed", ID: id}
	if wire.AsError(err).Outcome != wire.OutcomeUnknown {
		refusal.Removed = new(false)
	}
	return x.FailWith(refusal, err)
}

func letterGone(x *httpapi.Exchange, id uuid.UUID) error {
	const message = "The dead letter does not exist, or was replayed or deleted before"
	refusal := replayRefusal{Result: "gone", ID: id, Removed: new(false), Message: message}
	return x.FailWith(refusal, wire.Errorf(wire.NotFound, "Dead letter not found"))
}

// messageAddress names a message as its consumers know it.
type messageAddress struct {
	Partition     uuid.UUID `json:"partitionId"`
	TransactionID string    `json:"transactionId"`
}

// ParseAddress reads the message address from the path. A malformed partition id gives 404, as another tenant's does.
func ParseAddress(x *httpapi.Exchange) (messageAddress, error) {
	uid, err := uuid.Parse(x.Params[0])
	if err != nil || len(x.Params[0]) != 36 {
		return messageAddress{}, messageMissing(x, "Message not found")
	}
	return messageAddress{uid, x.Params[1]}, nil
}

// messageMissing is the 404 of the routes that act on a message.
func messageMissing(x *httpapi.Exchange, text string) error {
	members := struct {
		Success       bool   `json:"success"`
		PartitionID   string `json:"partitionId"`
		TransactionID string `json:"transactionId"`
		Message       string `json:"message"`
	}{false, x.Params[0], x.Params[1], text}
	return x.FailWith(members, wire.Errorf(wire.NotFound, "%s", text))
}
