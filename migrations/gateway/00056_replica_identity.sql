-- Under a publication, PostgreSQL refuses UPDATE and DELETE on a table without a replica identity. These tables have no primary key.
-- Locks: ACCESS EXCLUSIVE on one table at a time; nothing is rewritten. The weaker lock that comes first waits for autovacuum
-- without blocking requests. The statement can be repeated. Back out: nothing; older releases work with it.
-- +goose NO TRANSACTION
-- +goose Up
-- +goose StatementBegin
DO $$
DECLARE
    v_table regclass;
BEGIN
    FOR v_table IN
        SELECT c.oid FROM pg_class c
         WHERE c.relnamespace = 'queengate'::regnamespace AND c.relreplident <> 'f'
           AND c.relname IN ('acme_order_buckets', 'usage_pending', 'webhook_alerts')
    LOOP
        EXECUTE format('LOCK %s IN SHARE UPDATE EXCLUSIVE MODE', v_table);
        SET LOCAL lock_timeout = '500ms';
        EXECUTE format('ALTER TABLE %s REPLICA IDENTITY FULL', v_table);
        COMMIT;
    END LOOP;
END $$;
-- +goose StatementEnd
