package browse

import (
	"encoding/hex"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/payload"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// messageList is a response of listMessages.
type messageList struct {
	rows    []messageRow
	mode    browseMode
	partial bool
	next    string // cursor; "" on the last page
}

func (l *messageList) reply(x *httpapi.Exchange, preview int) error {
	return x.JSONVerbatim(struct {
		Messages   []messageJSON    `json:"messages"`
		Mode       modeJSON         `json:"mode"`
		Total      int              `json:"total"`
		Partial    bool             `json:"partial"`
		NextCursor httpapi.Optional `json:"nextCursor"`
	}{showRows(x, l.rows, preview, (*messageRow).asMessage), l.mode.summary(), len(l.rows), l.partial, httpapi.Optional(l.next)})
}

// showRows converts the rows for a response. It replaces the payloads by previews, unless preview is 0, and withholds the
// error texts that the caller may not see.
func showRows[T any](x *httpapi.Exchange, rows []messageRow, preview int, convert func(*messageRow) T) []T {
	shown := make([]T, len(rows))
	for i := range rows {
		r := &rows[i]
		r.view.Shorten(preview)
		r.job.LastError = x.OptionalErrorText(r.job.LastError)
		shown[i] = convert(r)
	}
	return shown
}

// messageRow is a message as browsing shows it.
type messageRow struct {
	lane          *store.BrowsePartition
	state         deliveryStatus
	job           wire.JobState
	id            uuid.UUID
	transactionID string
	offset, base  int64
	created       time.Time
	frame         segment.Frame
	view          payload.View
	retries       int
}

// knownState returns the state of the row's job, or nil if it is not known.
func (m *messageRow) knownState() *wire.JobState {
	if m.job.State == "" {
		return nil
	}
	return &m.job
}

type messageJSON struct {
	ID            uuid.UUID        `json:"id"`
	TransactionID httpapi.Optional `json:"transactionId"`
	Hash          string           `json:"txnHash"`
	PartitionID   uuid.UUID        `json:"partitionId"`
	QueuePath     string           `json:"queuePath"`
	Queue         string           `json:"queue"`
	Partition     string           `json:"partition"`
	Namespace     string           `json:"namespace"`
	Task          string           `json:"task"`
	Status        string           `json:"status"`
	*wire.JobState
	QueueStatus      httpapi.Optional `json:"queueStatus"`
	BusStatus        busStatus        `json:"busStatus"`
	TraceID          httpapi.Optional `json:"traceId"`
	ProducerSub      httpapi.Optional `json:"producerSub"`
	PayloadAvailable bool             `json:"payloadAvailable"`
	Segment          segmentPosition  `json:"segment"`
	Offset           int64            `json:"offset"`
	CreatedAt        httpapi.Millis   `json:"createdAt"`
	LeasedUntil      httpapi.Millis   `json:"leaseExpiresAt"`
	Data             httpapi.Raw      `json:"data"`
	Payload          httpapi.Raw      `json:"payload"` // the same, followed by the headers
	payload.Presence
	RetryCount    int `json:"retryCount"`
	QueuePriority int `json:"queuePriority"`
}

type busStatus struct {
	ConsumedBy  int `json:"consumedBy"`
	TotalGroups int `json:"totalGroups"`
}

type segmentPosition struct {
	Base  int64 `json:"seq"`
	Index int64 `json:"frameIdx"`
}

func (m *messageRow) asMessage() messageJSON {
	l, q := m.lane, &m.lane.Queue
	hash := segment.HashID(m.transactionID)
	bare, _ := wire.SplitContent(m.view.Payload)
	return messageJSON{
		ID: m.id, TransactionID: httpapi.Optional(m.transactionID), Hash: hex.EncodeToString(hash[:]), PartitionID: l.UID,
		QueuePath: q.Name + "/" + l.Name, Queue: q.Name, Partition: l.Name, Namespace: q.Options.Namespace, Task: q.Options.Task,
		Status: m.state.status, JobState: m.knownState(), QueueStatus: httpapi.Optional(m.state.queueStatus),
		BusStatus: busStatus{m.state.consumedBy, m.state.groups},
		TraceID:   httpapi.Optional(m.frame.TraceID), ProducerSub: httpapi.Optional(m.frame.ProducerSub),
		PayloadAvailable: m.view.Available(), Segment: segmentPosition{m.base, m.offset - m.base}, Offset: m.offset,
		CreatedAt: httpapi.Millis(m.created), LeasedUntil: httpapi.Millis(m.state.leasedUntil),
		Data: bare, Payload: m.view.Payload, Presence: m.view.Presence(), RetryCount: m.retries, QueuePriority: q.Options.Priority,
	}
}
