-- Jobs that wait in a worker's buffer: docs/design/unordered.md#prefetching.
--
-- The file's name sorts before those of its callers, for the reason given in 00_constants.sql.

-- returned_span is the leased_from of a span whose latest lease was returned unstarted. Its delivery has been charged.
CREATE OR REPLACE FUNCTION queen.returned_span() RETURNS bigint LANGUAGE sql IMMUTABLE AS $$ SELECT -3::bigint $$;

-- needs_free_worker reports whether the span that has been due longest may not be prefetched, because a lease of it has
-- expired, or it has just been returned.
CREATE OR REPLACE FUNCTION queen.needs_free_worker(k queen.log_consumers, p_now timestamptz) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT s.due <= p_now AND (s.expiries > 0 OR s.leased_from = queen.returned_span()) FROM queen.log_spans s
             WHERE s.partition_id = k.partition_id AND s.consumer_group = k.consumer_group AND s.lease IS NULL AND s.due >= k.next_retry
             ORDER BY s.due, s.last_offset LIMIT 1);
END $$;
