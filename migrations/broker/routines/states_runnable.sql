-- How much work an autoscaler should provide workers for. states.sql explains k, p and inlining.

-- is_too_new reports whether the queue's delay or window holds back the job at p_offset. p_window_full is as in claim_bundle.
CREATE OR REPLACE FUNCTION queen.is_too_new(p_partition bigint, p_offset bigint, p_delay integer, p_window integer, p_window_full bigint)
RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM queen.partition_row(p_partition) p, queen.pushed_at(p, p_offset) pushed
         WHERE pushed.at + greatest(p_delay, CASE WHEN p.last_offset - p_offset + 1 < p_window_full THEN p_window END) * interval '1 s' > now());
END $$;

-- runnable_jobs counts a group's jobs in one partition that are running, or that workers could start. Its counts are those of
-- group_counts, and k is NULL without a cursor. The caller checks that jobs are pending, and that the group is not paused.
--
-- A rate limit counts as it will be in a minute. Busy workers take at once what it allows, so its current value is 0 at almost
-- every reading, and an autoscaler would stop them.
CREATE OR REPLACE FUNCTION queen.runnable_jobs(
    q queen.queues, p queen.log_partitions, k queen.log_consumers, p_first_pending bigint, p_pending bigint, p_running bigint,
    p_window_full bigint)
RETURNS TABLE (jobs bigint)
LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN NOT q.unordered THEN (p_running > 0 OR (k.retry_at > now()) IS NOT TRUE AND NOT w.too_new)::integer
                WHEN k.handed_to IS NOT NULL AND k.retry_at > now() THEN p_running -- a hold
                ELSE greatest(p_running, least(caps.due, p_running + caps.by_leases, p_running + caps.by_rate)) END
      FROM (SELECT greatest(p_first_pending, k.handed_to + 1)) n (next), -- if unordered, the first job that was never delivered
           LATERAL (SELECT greatest(q.delayed_processing, q.window_buffer) > 0
                           AND queen.is_too_new(p.id, n.next, q.delayed_processing, q.window_buffer, p_window_full)) w (too_new),
           LATERAL (SELECT
               CASE WHEN w.too_new THEN 0
                    WHEN q.delayed_processing > 0 THEN queen.offset_before(p.id, now() - q.delayed_processing * interval '1 s') - n.next + 1
               END AS old_enough,
               CASE WHEN k.next_retry IS NULL THEN 0 ELSE (
                    SELECT coalesce(sum(queen.span_size(s, p.log_start)), 0)::bigint FROM queen.log_spans s
                     WHERE s.partition_id = p.id AND s.consumer_group = k.consumer_group AND s.lease IS NULL AND s.due > now())
               END AS later_retries) j,
           LATERAL (SELECT
               least(p_pending, queen.max_unfinished(), coalesce(k.unfinished, 0) + j.old_enough) - j.later_retries AS due,
               CASE WHEN q.max_leases > 0 THEN greatest(q.max_batch, 1) * (
                    SELECT q.max_leases - count(*) FROM queen.leased_spans(p.id, k.consumer_group, now()) WHERE k.leases > 0)
               END AS by_leases,
               CASE WHEN q.rate_limit <> '' THEN (queen.rate_window(q.rate_limit, k.recent_deliveries, now() + interval '1 minute', 0)).allowed
               END AS by_rate) caps
$$;
