package pg_test

import (
	"testing"

	"github.com/queengate/queengate/internal/protocol/dbfault"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

func TestFullDiskOutlastsSmallWritesAndEndsWithoutTraffic(t *testing.T) {
	t.Parallel()
	server := pgtest.NewServer(t, nil)
	// The trigger fails every table of at least 16 MiB, and counts them.
	server.Exec(`CREATE TABLE small (n int); CREATE SEQUENCE failures;
		CREATE FUNCTION no_space() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
			IF EXISTS (SELECT FROM pg_event_trigger_ddl_commands() WHERE pg_relation_size(objid) >= 16 << 20) THEN
				PERFORM nextval('public.failures');
				RAISE disk_full;
			END IF;
		END $$;
		CREATE EVENT TRIGGER no_space ON ddl_command_end EXECUTE FUNCTION no_space()`)
	pool, watch, _ := watched(t, server)
	if _, err := pool.Exec(t.Context(), "DO $$ BEGIN RAISE disk_full; END $$"); err == nil {
		t.Fatal("the write succeeded")
	}
	testkit.Eventually(t, testkit.Patience, "a failed test of the disk", func() (tested bool) {
		err := pool.QueryRow(t.Context(), "INSERT INTO public.small VALUES (1) RETURNING (SELECT is_called FROM public.failures)").Scan(&tested)
		if err != nil || watch.Fault() != dbfault.DiskFull {
			t.Fatalf("after a small write: %v, fault %q", err, watch.Fault())
		}
		return tested
	})
	server.Exec("DROP EVENT TRIGGER no_space")
	testkit.Eventually(t, testkit.Patience, "the end of the fault", func() bool { return watch.Fault() == dbfault.None })
}
