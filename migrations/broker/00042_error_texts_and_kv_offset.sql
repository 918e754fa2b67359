-- Error texts are cut between characters also in a SQL_ASCII database, and a move or import no longer cuts them. A tenant can have
-- an offset to its KV versions, so that an import does not raise the sequence that all tenants share.
-- Locks: ACCESS EXCLUSIVE on kv_usage for a moment, without a rewrite. A SQL_ASCII database also reads log_dlq and redrives once.
-- Back out: restore the two trigger functions from 00034 and 00035. Keep the column if any of its values is not 0.
-- +goose Up

-- +goose StatementBegin
-- cut_text returns the first p_length characters of UTF-8 text. In a SQL_ASCII database, left() would count bytes.
CREATE FUNCTION queen.cut_text(p_text text, p_length integer) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    v_bytes bytea;
    v_start integer;
    v_end   integer := 0;
BEGIN
    IF octet_length(p_text) <= p_length OR getdatabaseencoding() <> 'SQL_ASCII' THEN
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

-- Rows that a move or import brings are already counted in the tenant's storage with their whole text.
CREATE OR REPLACE FUNCTION queen.cut_error() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
    IF octet_length(NEW.error) > 4096 AND current_setting('queen.transfer', true) IS DISTINCT FROM NEW.tenant_id::text THEN
        NEW.error := queen.cut_text(NEW.error, 4096);
    END IF;
    RETURN NEW;
END $$;

CREATE OR REPLACE FUNCTION queen.shrink_redrive() RETURNS trigger
LANGUAGE plpgsql AS $$
BEGIN
    NEW.error_part := queen.cut_text(NEW.error_part, 4096);
    IF NEW.transaction_ids IS NOT NULL THEN
        NEW.transaction_ids := array_fill(''::text, ARRAY[cardinality(NEW.transaction_ids)]);
    END IF;
    RETURN NEW;
END $$;

-- Removes the partial characters that earlier cuts have left.
DO $$
DECLARE
    c_partial CONSTANT text := '([\xc0-\xdf]|[\xe0-\xef][\x80-\xbf]?|[\xf0-\xf7][\x80-\xbf]{0,2})$';
BEGIN
    IF getdatabaseencoding() = 'SQL_ASCII' THEN
        UPDATE queen.log_dlq d SET error = regexp_replace(d.error, c_partial, '')
         WHERE octet_length(d.error) = 4096 AND right(d.error, 3) ~ c_partial
           AND NOT EXISTS (SELECT FROM queen.fences f WHERE f.tenant = d.tenant_id AND f.state NOT IN ('active', 'copying', 'paused'));
        UPDATE queen.redrives SET error_part = regexp_replace(error_part, c_partial, '') WHERE octet_length(error_part) = 4096;
    END IF;
END $$;
-- +goose StatementEnd

-- The highest value among a tenant's slots is added to every version that the tenant draws from queen.kv_version.
ALTER TABLE queen.kv_usage ADD COLUMN version_offset bigint NOT NULL DEFAULT 0;
