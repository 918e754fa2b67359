-- records_before returns how many retained records a group's cursor passes by moving to just before p_next. It is STABLE so
-- that, called in the statement that commits the offset, it sees the cursor as it was before.
CREATE OR REPLACE FUNCTION queen.records_before(p_partition uuid, p_group text, p_next bigint) RETURNS bigint
LANGUAGE plpgsql STABLE
SET enable_seqscan = off
AS $$
BEGIN
    RETURN greatest(0, (
        SELECT p_next - greatest(p.log_start, (
                   SELECT k.committed + 1 FROM queen.log_consumers k WHERE k.partition_id = p.id AND k.consumer_group = p_group))
          FROM queen.log_partitions p WHERE p.uid = p_partition));
END $$;
