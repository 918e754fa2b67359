package browse

import (
	"encoding/hex"
	"strconv"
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

func (l *messageList) reply(x *httpapi.Exchange, preview int) {
	x.ReplySized(2*prepareRows(x, l.rows, preview), func(dst []byte) []byte {
		dst = appendRows(append(dst, `{"messages":`...), l.rows, (*messageRow).append)
		dst = l.mode.append(append(dst, `,"mode":`...))
		dst = httpapi.AppendInt(dst, `,"total":`, int64(len(l.rows)))
		dst = strconv.AppendBool(append(dst, `,"partial":`...), l.partial)
		return append(httpapi.AppendOptional(append(dst, `,"nextCursor":`...), l.next), '}')
	})
}

// prepareRows replaces the payloads by previews, unless preview is 0, and withholds the error texts that the caller may not see.
// It estimates the JSON of the rows.
func prepareRows(x *httpapi.Exchange, rows []messageRow, preview int) (size int) {
	for i := range rows {
		r := &rows[i]
		r.view.Shorten(preview)
		r.job.LastError = x.OptionalErrorText(r.job.LastError)
		if size += len(r.view.Payload) + httpapi.EnvelopeBytes; r.job.LastError != nil {
			size += len(*r.job.LastError)
		}
	}
	return size
}

// appendRows appends a JSON array. appendRow leaves out the closing brace.
func appendRows(dst []byte, rows []messageRow, appendRow func(*messageRow, []byte) []byte) []byte {
	dst = append(dst, '[')
	for i := range rows {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = append(appendRow(&rows[i], dst), '}')
	}
	return append(dst, ']')
}

// messageRow is a message as browsing shows it.
type messageRow struct {
	lane          *store.BrowseLane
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

// append appends the row without its closing brace.
func (m *messageRow) append(dst []byte) []byte {
	l, q := m.lane, &m.lane.Queue
	hash := segment.HashID(m.transactionID)
	dst = append(dst, `{"id":`...)
	dst = wire.AppendUUID(dst, m.id)
	dst = append(dst, `,"transactionId":`...)
	dst = httpapi.AppendOptional(dst, m.transactionID)
	dst = append(dst, `,"txnHash":"`...)
	dst = hex.AppendEncode(dst, hash[:])
	dst = append(dst, `","partitionId":`...)
	dst = wire.AppendUUID(dst, l.UID)
	dst = append(dst, `,"queuePath":`...)
	dst = wire.AppendString(dst, q.Name+"/"+l.Name)
	dst = append(dst, `,"queue":`...)
	dst = wire.AppendString(dst, q.Name)
	dst = append(dst, `,"partition":`...)
	dst = wire.AppendString(dst, l.Name)
	dst = append(dst, `,"namespace":`...)
	dst = wire.AppendString(dst, q.Options.Namespace)
	dst = append(dst, `,"task":`...)
	dst = wire.AppendString(dst, q.Options.Task)
	dst = append(dst, `,"status":`...)
	dst = wire.AppendString(dst, m.state.status)
	dst = appendState(dst, &m.job)
	dst = append(dst, `,"queueStatus":`...)
	dst = httpapi.AppendOptional(dst, m.state.queueStatus)
	dst = httpapi.AppendInt(dst, `,"busStatus":{"consumedBy":`, int64(m.state.consumedBy))
	dst = httpapi.AppendInt(dst, `,"totalGroups":`, int64(m.state.groups))
	dst = append(dst, `},"traceId":`...)
	dst = httpapi.AppendOptional(dst, m.frame.TraceID)
	dst = append(dst, `,"producerSub":`...)
	dst = httpapi.AppendOptional(dst, m.frame.ProducerSub)
	dst = append(dst, `,"payloadAvailable":`...)
	dst = strconv.AppendBool(dst, m.view.Available())
	dst = httpapi.AppendInt(dst, `,"segment":{"seq":`, m.base)
	dst = httpapi.AppendInt(dst, `,"frameIdx":`, m.offset-m.base)
	dst = httpapi.AppendInt(dst, `},"offset":`, m.offset)
	dst = append(dst, `,"createdAt":`...)
	dst = httpapi.AppendTime(dst, m.created)
	dst = append(dst, `,"leaseExpiresAt":`...)
	dst = httpapi.AppendTime(dst, m.state.leasedUntil)
	dst = append(dst, `,"data":`...)
	bare, _ := wire.SplitContent(m.view.Payload) // the second copy brings the headers
	dst = httpapi.AppendJSON(dst, bare)
	dst = append(dst, `,"payload":`...)
	dst = httpapi.AppendJSON(dst, m.view.Payload)
	dst = m.view.Append(dst)
	dst = httpapi.AppendInt(dst, `,"retryCount":`, int64(m.retries))
	return httpapi.AppendInt(dst, `,"queuePriority":`, int64(q.Options.Priority))
}
