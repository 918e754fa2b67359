-- The position of each idempotent Kafka producer in a partition: docs/design/kafka-producers.md.
-- Locks: briefly SHARE ROW EXCLUSIVE on log_partitions. Back out: nothing; older brokers ignore the table.
-- +goose Up
CREATE TABLE queen.kafka_producers (
    partition_id  bigint NOT NULL REFERENCES queen.log_partitions ON DELETE CASCADE,
    producer_id   bigint NOT NULL,
    tenant_id     uuid NOT NULL,
    written_at    timestamptz NOT NULL, -- moves once a minute, so that most updates are HOT
    next_sequence integer NOT NULL,
    epoch         smallint NOT NULL,
    PRIMARY KEY (partition_id, producer_id)
) WITH (fillfactor = 80);

CREATE INDEX kafka_producers_age ON queen.kafka_producers (tenant_id, written_at);
