package kafka

import (
	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
)

const epochEndsSQL = `SELECT w.n::integer, (SELECT queen.current_epoch($1)), queen.epoch_end($1,
    (SELECT p.id FROM queen.log_partitions p WHERE p.queue_id = q.id AND p.name = queen.kafka_partition_name(w.number)), w.epoch)
FROM unnest($2::text[], $3::integer[], $4::integer[]) WITH ORDINALITY AS w (queue, number, epoch, n)
JOIN queen.queues q ON q.tenant_id = $1 AND q.name = w.queue AND w.number < coalesce(q.kafka_partitions, 1)`

// fenced reports whether a client must refresh its metadata, which makes it validate its position (KIP-320).
func fenced(clientEpoch, current int32) bool { return clientEpoch > 0 && clientEpoch < current }

// epochEnds returns the offset up to which the records that a client read in an epoch are still those of the partition.
func (api *API) epochEnds(c *call, req *kmsg.OffsetForLeaderEpochRequest) (kmsg.Response, error) {
	resp := kafkawire.Failed(req, kerr.UnknownTopicOrPartition.Code).(*kmsg.OffsetForLeaderEpochResponse)
	var topics []string
	var partitions, epochs, leaders []int32
	var outs []*kmsg.OffsetForLeaderEpochResponseTopicPartition
	for i, t := range req.Topics {
		for j, p := range t.Partitions {
			if p.Partition >= 0 && kafkawire.ValidName(t.Topic) {
				topics, partitions, outs = append(topics, t.Topic), append(partitions, p.Partition), append(outs, &resp.Topics[i].Partitions[j])
				epochs, leaders = append(epochs, p.LeaderEpoch), append(leaders, p.CurrentLeaderEpoch)
			}
		}
	}
	ctx, cancel := c.DBContext()
	defer cancel()
	return resp, api.DB.InTx(ctx, "find the ends of epochs", func(tx pgx.Tx) error {
		var n, current int32
		var end int64
		rows, _ := tx.Query(ctx, epochEndsSQL, c.Caller.Tenant, topics, partitions, epochs) // ForEachRow reports the error
		_, err := pgx.ForEachRow(rows, []any{&n, &current, &end}, func() error {
			switch out := outs[n-1]; {
			case fenced(leaders[n-1], current):
				out.ErrorCode = kerr.FencedLeaderEpoch.Code
			case epochs[n-1] < 0:
				out.ErrorCode = 0
			default:
				out.ErrorCode, out.LeaderEpoch, out.EndOffset = 0, epochs[n-1], end
			}
			return nil
		})
		return err
	})
}
