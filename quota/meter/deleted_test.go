package meter

import "testing"

func TestLabelsOfADeletedTenantGoWithItsLastUsage(t *testing.T) {
	w := newJournalWorld(t)
	j := w.open("", "1")
	w.add(j, 1)
	exec := func(sql string) {
		_, err := w.pool.Exec(t.Context(), sql+"; SELECT queengate.prune_usage()")
		w.must(err)
	}
	const labels = "SELECT count(*) FROM queengate.deleted_clusters c FULL JOIN queengate.deleted_tenants t ON t.id = c.tenant_id"
	exec("SELECT queengate.delete_tenant(id, true) FROM queengate.tenants")
	w.must(j.Flush(t.Context())) // the journal is saved only after the deletion
	w.must(j.store.RollUp(t.Context()))
	exec("UPDATE queengate.deleted_clusters SET deleted_at = now() - interval '1 year'")
	w.want(1, monthlyRequests)
	w.want(1, labels)
	exec("DELETE FROM queengate.usage")
	w.want(0, labels)
}
