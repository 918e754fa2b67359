package broker

import (
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/spool"
)

const (
	// quarantinePoll is how often the spool's folder is checked for replay requests.
	quarantinePoll = 2 * time.Second
	// quarantineLookback is how far back a replayed message with an unknown outcome is searched for. It is short enough
	// for drained.doubt to let the message pass.
	quarantineLookback = sidecarAge - 5*clockDoubt
)

// SpooledMessage describes a message in a spool or its quarantine, without the payload.
type SpooledMessage struct {
	Accepted      time.Time `json:"accepted"`
	Tenant        uuid.UUID `json:"tenant"`
	Queue         string    `json:"queue"`
	Partition     string    `json:"partition"`
	TransactionID string    `json:"transaction_id"`
}

// ReadSpooledMessage decodes a record that a broker passed to its Spool. It needs no encryption key.
func ReadSpooledMessage(record []byte) (*SpooledMessage, error) {
	r, err := readSpoolRecord(record)
	if err != nil {
		return nil, err
	}
	return &SpooledMessage{r.accepted.UTC(), r.tenant, r.pair.Queue, r.pair.Partition, r.txn}, nil
}

// replayQuarantine moves the records that an operator has asked for from quarantine to the end of the spool.
func (b *Broker) replayQuarantine() {
	disk, ok := b.spooled.disk.(*spool.Spool)
	if !ok {
		return
	}
	err := disk.Replay(func(records [][]byte) error {
		counts := map[spooledLane]int{}
		for i := range records {
			r, err := readSpoolRecord(records[i])
			if err != nil {
				continue // the drain quarantines it again
			}
			counts[spooledLane{r.tenant, r.pair}]++
			if oldest := time.Now().Add(-quarantineLookback); r.unsure && r.accepted.Before(oldest) {
				r.accepted = oldest
				records[i] = r.append(nil)
			}
		}
		if err := b.spooled.append(records, counts); err != nil {
			return err
		}
		b.log.Info("moved quarantined messages back to the spool", "messages", len(records))
		return nil
	})
	if err != nil && !errors.Is(err, spool.ErrClosed) {
		b.log.Warn("cannot replay quarantined messages; will retry", "err", err)
	}
}
