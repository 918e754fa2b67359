-- A cluster that has encrypted a queue also encrypts its KV values, error texts, trace data and new queues:
-- docs/design/storage.md#encryption.
-- Locks: ACCESS EXCLUSIVE on tenants and SHARE ROW EXCLUSIVE on queues, while queues is read once; no table is rewritten.
-- Back out: run `queengate encrypt-values --undo`, apply the previous routines, restore cut_text from 00042, and drop the rest.
-- +goose Up
ALTER TABLE queen.tenants
    ADD COLUMN encrypts boolean NOT NULL DEFAULT false,  -- it has had an encrypted queue
    ADD COLUMN kv_sealed boolean NOT NULL DEFAULT false; -- it may have encrypted KV values, which brokers of 0.11.0 must not read

-- +goose StatementBegin
CREATE FUNCTION queen.note_encryption() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
    UPDATE queen.tenants t SET encrypts = true WHERE t.tenant_id = NEW.tenant_id AND NOT t.encrypts;
    RETURN NULL;
END $$;

-- The format of an encrypted text is in broker/seal/text.go.
CREATE FUNCTION queen.is_sealed_text(p_text text) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$ SELECT starts_with(p_text, E'\x03encrypted:') $$;

-- cut_text returns the first p_length characters of UTF-8 text. In a SQL_ASCII database, left() would count bytes.
-- Of an encrypted text, it returns the parts that hold those characters. A part has 256 of them, in less than 1,500 bytes.
CREATE OR REPLACE FUNCTION queen.cut_text(p_text text, p_length integer) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    v_bytes bytea;
    v_start integer;
    v_end   integer := 0;
    v_parts integer;
BEGIN
    IF queen.is_sealed_text(p_text) THEN
        v_parts := (p_length + 255) / 256;
        RETURN left(array_to_string((string_to_array(p_text, ','))[:v_parts], ','), 1500 * v_parts);
    ELSIF octet_length(p_text) <= p_length OR getdatabaseencoding() <> 'SQL_ASCII' THEN
        RETURN left(p_text, p_length);
    END IF;
    v_bytes := convert_to(left(p_text, 4 * p_length), 'SQL_ASCII');
    -- Each step takes one byte for each missing character, and then the rest of the last character.
    WHILE p_length > 0 AND v_end < length(v_bytes) LOOP
        v_start := v_end;
        v_end := least(v_end + p_length, length(v_bytes));
        WHILE v_end < length(v_bytes) LOOP
            EXIT WHEN get_byte(v_bytes, v_end) & 192 <> 128;
            v_end := v_end + 1;
        END LOOP;
        p_length := p_length - length(substr(v_bytes, v_start + 1, v_end - v_start), 'UTF8');
    END LOOP;
    RETURN left(p_text, v_end);
END $$;
-- +goose StatementEnd

-- A trigger also covers brokers of 0.11.0, and files that earlier releases have exported.
CREATE TRIGGER note_encryption AFTER INSERT OR UPDATE OF encryption_enabled ON queen.queues
    FOR EACH ROW WHEN (NEW.encryption_enabled) EXECUTE FUNCTION queen.note_encryption();
UPDATE queen.tenants t SET encrypts = true WHERE t.tenant_id IN (SELECT q.tenant_id FROM queen.queues q WHERE q.encryption_enabled);

-- Brokers that are connected now are of 0.11.0. They renew this row every minute; see seals_values.
INSERT INTO queen.system_state (key, value)
SELECT 'old_broker', '{}' WHERE EXISTS (SELECT FROM queen.tenants) AND EXISTS (
    SELECT FROM pg_stat_activity
     WHERE datname = current_database() AND application_name IN ('queengate-broker', 'queengate-engine'));
