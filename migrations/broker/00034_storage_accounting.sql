-- Dead letters, trace events and long ids of timers count as retained bytes. Error texts are cut short.
-- Why: no limit counted them. Triggers do the counting, so it covers every statement, those of the previous release too.
-- Locks: SHARE ROW EXCLUSIVE on timers, log_dlq and message_traces while each is read once, without its payloads. Acks wait
-- that long. Back out: drop the triggers and functions, and in the same transaction subtract the sums below from the ledger.
-- +goose Up

-- Several tables are locked. Below deadlock_timeout, a conflict ends in a timeout, after which the migration is retried.
SET LOCAL lock_timeout = '900ms';

-- These take columns and not rows, because a row as an argument would fetch its TOASTed values.
CREATE FUNCTION queen.dead_letter_bytes(p_payload bytea, p_id text, p_error text, p_names text) RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$
    SELECT coalesce(octet_length(p_payload), 0)::bigint + coalesce(octet_length(p_id), 0) + octet_length(p_error) + octet_length(p_names)
$$;

-- The same as wire.TraceRequest.StoredSize.
CREATE FUNCTION queen.trace_bytes(p_data text, p_id text, p_group text, p_event text, p_names text[]) RETURNS bigint
LANGUAGE sql STABLE AS $$
    SELECT octet_length(p_data)::bigint + octet_length(p_id) + octet_length(p_group) + octet_length(p_event)
        + octet_length(array_to_string(p_names, ''))
$$;

-- What wire.PushItem.StoredSize counts of a transaction id. It is not part of timers.raw_bytes, by which brokers
-- recognize an encrypted payload.
CREATE FUNCTION queen.id_bytes(p_id text) RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$ SELECT greatest(octet_length(p_id) - 64, 0)::bigint $$;

-- +goose StatementBegin
CREATE FUNCTION queen.cut_error() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
    NEW.error := left(NEW.error, 4096);
    RETURN NEW;
END $$;

-- Inserts are counted per row, because every ack runs the INSERT and nearly none has a row. Deletes are counted per
-- statement, because they come in bulk.
CREATE FUNCTION queen.account_dead_letters() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
    IF TG_OP = 'DELETE' THEN
        INSERT INTO queen.retained_ledger
        SELECT tenant_id, -sum(queen.dead_letter_bytes(payload, transaction_id, error, queue || partition_name || consumer_group))
          FROM deleted GROUP BY 1;
    ELSE
        INSERT INTO queen.retained_ledger VALUES (NEW.tenant_id,
            queen.dead_letter_bytes(NEW.payload, NEW.transaction_id, NEW.error, NEW.queue || NEW.partition_name || NEW.consumer_group)
            - coalesce(queen.dead_letter_bytes(OLD.payload, OLD.transaction_id, OLD.error, OLD.queue || OLD.partition_name || OLD.consumer_group), 0));
    END IF;
    RETURN NULL;
END $$;

CREATE FUNCTION queen.account_traces() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
    IF TG_OP = 'DELETE' THEN
        INSERT INTO queen.retained_ledger
        SELECT tenant_id, -sum(queen.trace_bytes(data, transaction_id, consumer_group, event_type, names)) FROM deleted GROUP BY 1;
    ELSE
        INSERT INTO queen.retained_ledger
        VALUES (NEW.tenant_id, queen.trace_bytes(NEW.data, NEW.transaction_id, NEW.consumer_group, NEW.event_type, NEW.names));
    END IF;
    RETURN NULL;
END $$;

CREATE FUNCTION queen.account_timer_id() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO queen.retained_ledger VALUES (coalesce(NEW.tenant_id, OLD.tenant_id), queen.id_bytes(NEW.txn) - queen.id_bytes(OLD.txn));
    RETURN NULL;
END $$;
-- +goose StatementEnd

CREATE TRIGGER account_insert AFTER INSERT ON queen.timers
    FOR EACH ROW WHEN (queen.id_bytes(NEW.txn) > 0) EXECUTE FUNCTION queen.account_timer_id();
CREATE TRIGGER account_update AFTER UPDATE OF txn ON queen.timers
    FOR EACH ROW WHEN (queen.id_bytes(NEW.txn) <> queen.id_bytes(OLD.txn)) EXECUTE FUNCTION queen.account_timer_id();
CREATE TRIGGER account_delete AFTER DELETE ON queen.timers
    FOR EACH ROW WHEN (queen.id_bytes(OLD.txn) > 0) EXECUTE FUNCTION queen.account_timer_id();
INSERT INTO queen.retained_ledger
SELECT tenant_id, sum(queen.id_bytes(txn)) FROM queen.timers WHERE queen.id_bytes(txn) > 0 GROUP BY 1;

CREATE TRIGGER account_insert AFTER INSERT ON queen.message_traces FOR EACH ROW EXECUTE FUNCTION queen.account_traces();
CREATE TRIGGER account_delete AFTER DELETE ON queen.message_traces
    REFERENCING OLD TABLE AS deleted FOR EACH STATEMENT EXECUTE FUNCTION queen.account_traces();
INSERT INTO queen.retained_ledger
SELECT tenant_id, sum(queen.trace_bytes(data, transaction_id, consumer_group, event_type, names)) FROM queen.message_traces GROUP BY 1;

-- Last, so that acks wait for this table alone.
CREATE TRIGGER cut_error BEFORE INSERT ON queen.log_dlq FOR EACH ROW EXECUTE FUNCTION queen.cut_error();
CREATE TRIGGER account_write AFTER INSERT OR UPDATE ON queen.log_dlq FOR EACH ROW EXECUTE FUNCTION queen.account_dead_letters();
CREATE TRIGGER account_delete AFTER DELETE ON queen.log_dlq
    REFERENCING OLD TABLE AS deleted FOR EACH STATEMENT EXECUTE FUNCTION queen.account_dead_letters();
INSERT INTO queen.retained_ledger
SELECT tenant_id, sum(queen.dead_letter_bytes(payload, transaction_id, error, queue || partition_name || consumer_group))
  FROM queen.log_dlq GROUP BY 1;
