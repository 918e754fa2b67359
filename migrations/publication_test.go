package migrations_test

import (
	"testing"

	"github.com/queengate/queengate/migrations"
)

func TestEveryTableHasAReplicaIdentity(t *testing.T) {
	t.Parallel()
	conn := connect(t, migrations.Broker, migrations.Gateway)
	exec(t, conn, "CREATE PUBLICATION everything FOR ALL TABLES")
	missing := queryText(t, conn, `SELECT coalesce(string_agg(c.oid::regclass::text, ', '), '')
		FROM pg_publication_tables p JOIN pg_class c ON c.oid = format('%I.%I', p.schemaname, p.tablename)::regclass
		WHERE CASE WHEN c.relkind = 'r' THEN c.relreplident <> 'f' AND pg_get_replica_identity_index(c.oid) IS NULL END`)
	if missing != "" {
		t.Errorf("a publication would stop updates and deletes of %s: add a primary key or REPLICA IDENTITY FULL", missing)
	}
	exec(t, conn, "DELETE FROM queengate.usage_pending; DELETE FROM queengate.webhook_alerts; DELETE FROM queengate.acme_order_buckets")
}
