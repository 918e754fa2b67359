package broker

import (
	"fmt"
	"testing"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

// The ordered ack and the jobs take one commit each, and the trigger fails the second for one job.
func TestAFailedStatementFailsNoOtherAckOfItsBundle(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		failures int
		success  bool // of the job with the trigger
	}{"once": {1, true}, "always": {1000, false}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := serve(t, pgtest.New(t, migrations.Broker), nil)
			w.unordered()
			w.push(items(item("ordered", "p", "m0"), item("q", "good", "j0"), item("q", "bad", "j1")))
			leased := []message{w.pop("ordered").Messages[0], w.pop("q/partition/good").Messages[0], w.pop("q/partition/bad").Messages[0]}
			w.sql(fmt.Sprintf(`CREATE SEQUENCE public.failures;
				CREATE FUNCTION public.fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
					IF (SELECT name FROM queen.log_partitions WHERE id = OLD.partition_id) = 'bad' AND nextval('public.failures') <= %d THEN
						RAISE query_canceled;
					END IF;
					RETURN NULL;
				END $$;
				CREATE TRIGGER fail AFTER UPDATE OR DELETE ON queen.log_spans FOR EACH ROW EXECUTE FUNCTION public.fail()`, c.failures))

			got := w.ack("completed", "__QUEUE_MODE__", leased...)
			if !got[0].Success || !got[0].LeaseReleased || !got[1].Success {
				t.Errorf("got %+v, want the ordered message and the other job confirmed", got[:2])
			}
			if r := got[2]; r.Success != c.success || !c.success && r.Outcome != "none" {
				t.Errorf("the job with the trigger: got %+v, want success %t", r, c.success)
			}
		})
	}
}
