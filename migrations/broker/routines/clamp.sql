-- A statement that covers several tenants passes their values through these functions, so that one tenant's absurd value cannot
-- make it fail for all. Imports refuse such values, but those of earlier releases did not. The planner inlines both.

-- clamp_count limits a count or a sum to the integers that are exact in JSON.
CREATE OR REPLACE FUNCTION queen.clamp_count(p_count numeric) RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN p_count > 9007199254740991 THEN 9007199254740991 WHEN p_count < -9007199254740991 THEN -9007199254740991
                ELSE p_count::bigint END
$$;

-- clamp_time limits a time to the years that RFC 3339 can express.
CREATE OR REPLACE FUNCTION queen.clamp_time(p_time timestamptz) RETURNS timestamptz
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN p_time > '9999-12-31 23:59:59.999999+00' THEN '9999-12-31 23:59:59.999999+00'
                WHEN p_time < '0001-01-01 00:00:00+00 BC' THEN '0001-01-01 00:00:00+00 BC' ELSE p_time END
$$;
