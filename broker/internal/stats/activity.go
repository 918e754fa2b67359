package stats

import (
	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
)

// partitionLiveness returns how many partitions of the tenant, or of a queue, are written, and with those that
// were written last.
func (api *API) partitionLiveness(x *httpapi.Exchange) error {
	args := x.Args("queue", "limit")
	queue, limit := args.Name("queue"), args.Limit(20, 200)
	if err := args.Err(); err != nil {
		return err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	l, err := api.DB.Liveness(ctx, x.Caller.Tenant, queue, limit)
	if err != nil {
		return err
	}
	type row struct {
		Queue         string          `json:"queue"`
		Partition     string          `json:"partition"`
		PartitionID   uuid.UUID       `json:"partitionId"`
		LastWriteAt   *httpapi.Millis `json:"lastWriteAt"`
		IdleSeconds   int64           `json:"idleSeconds"`
		LastOffset    int64           `json:"lastOffset"`
		LogStart      int64           `json:"logStart"`
		Messages      int64           `json:"messages"`
		RetainedBytes int64           `json:"retainedBytes"`
		Segments      int64           `json:"segments"`
	}
	rows := make([]row, len(l.Partitions))
	for i := range l.Partitions {
		p := &l.Partitions[i]
		rows[i] = row{p.Queue, p.Name, p.UID, nil, p.IdleSeconds, p.LastOffset, p.LogHead, max(0, p.LastOffset+1-p.LogHead), p.RetainedBytes, p.Segments}
		if !p.LastWrite.IsZero() {
			at := httpapi.Millis(p.LastWrite)
			rows[i].LastWriteAt = &at
		}
	}
	return x.JSON(struct {
		Total      int64 `json:"total"`
		LastMinute int64 `json:"writtenLastMinute"`
		LastHour   int64 `json:"writtenLastHour"`
		Empty      int64 `json:"empty"`
		Partitions []row `json:"partitions"`
	}{l.Total, l.LastMinute, l.LastHour, l.Empty, rows})
}
