package kafka

import (
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/internal/httpapi"
)

// A batch of an outdated epoch passes, because its push reports that. No lock: a position only advances.
const sqlCheckSequences = `SELECT array_agg((
    SELECT b.epoch < k.epoch OR b.epoch = k.epoch AND NOT queen.sequence_after(b.sequence, k.next_sequence)
    FROM queen.kafka_producers k
    WHERE k.producer_id = b.producer AND k.partition_id = (
        SELECT p.id FROM queen.log_partitions p
        WHERE p.name = b.partition AND p.queue_id = (SELECT q.id FROM queen.queues q WHERE q.tenant_id = $1 AND q.name = b.queue))
) IS TRUE ORDER BY b.ordinality)
FROM ROWS FROM (json_to_recordset($2) AS (queue text, partition text, producer bigint, epoch smallint, sequence integer)) WITH ORDINALITY b`

// checkSequences reports for each kafkawire.BatchStart whether the stored position of its producer rules out that the batch
// overtakes an earlier one.
func (api *API) checkSequences(x *httpapi.Exchange) error {
	ctx, cancel := x.DBContext()
	defer cancel()
	var inOrder []bool
	err := api.DB.InTx(ctx, "check Kafka sequences", func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, sqlCheckSequences, x.Caller.Tenant, string(x.Body)).Scan(&inOrder)
	})
	if err != nil {
		return err
	}
	return x.JSON(inOrder)
}
