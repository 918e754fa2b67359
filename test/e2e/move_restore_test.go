//go:build long

package e2e

import (
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/migrations"
)

// movedAndBackedUp has clusters that went from cell a to cell b, and two dumps of each database: "early", which caught each
// cluster at the stage that is its slug, and "late". Every cluster got the message "old" before the first, and "new" before the second.
type movedAndBackedUp struct {
	*twoCells
	dumps   string
	brokers []*stack.Server
	tenants map[string]string // broker tenants by slug
}

// holdJobs makes the control database refuse to take the listed clusters to a state, so that their jobs wait before it.
const holdJobs = `CREATE TABLE public.holds (cluster text, state text);
CREATE FUNCTION public.hold() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF TG_TABLE_NAME = 'wipes' THEN
        IF EXISTS (SELECT FROM public.holds h JOIN queengate.clusters c ON c.slug = h.cluster WHERE c.id = NEW.cluster_id) THEN RAISE 'held'; END IF;
    ELSIF EXISTS (SELECT FROM public.holds h WHERE h.cluster = NEW.cluster AND h.state = NEW.state) THEN
        RAISE 'held';
    ELSIF NEW.state <> 'queued' AND EXISTS (SELECT FROM public.holds h WHERE h.cluster = NEW.cluster) THEN
        NEW.lease_until := 'infinity';
    END IF;
    RETURN NEW;
END $$;
CREATE TRIGGER hold BEFORE UPDATE ON queengate.moves FOR EACH ROW EXECUTE FUNCTION public.hold();
CREATE TRIGGER hold BEFORE UPDATE ON queengate.wipes FOR EACH ROW EXECUTE FUNCTION public.hold()`

func moveAndBackUp(t *testing.T) *movedAndBackedUp {
	s := &movedAndBackedUp{dumps: t.TempDir(), tenants: map[string]string{}, twoCells: &twoCells{
		system: &system{}, dir: t.TempDir(), cells: map[string]*pgxpool.Pool{},
		dsn: map[string]string{"local": migratedDSN(t), "a": pgtest.DSN(t, migrations.Broker), "b": pgtest.DSN(t, migrations.Broker)},
	}}
	s.startGateway(t)
	op := s.asOperator(t)
	for _, cell := range []string{"a", "b"} {
		url, broker := s.startBroker(t, cell, s.dsn[cell], movePayloadKey)
		op.want(201, "POST /cells", m{"slug": cell, "base_url": url, "class": "dedicated", "capacity_msgs_per_sec": 1e9})
		db, err := pgxpool.New(t.Context(), s.dsn[cell])
		noError(t, err)
		t.Cleanup(db.Close)
		s.brokers, s.cells[cell] = append(s.brokers, broker), db
	}
	clusters := map[string]*movable{}
	for _, slug := range []string{"before", "copying", "ready", "switched", "after", "imported", "reimported"} {
		op.want(200, "POST /bootstrap", m{"tenant_slug": slug, "cell": "a", "plan": "dedicated-s"})
		c := s.open(t, slug)
		c.push(t, items("q", "p", "old", 1))
		clusters[slug], s.tenants[slug] = c, c.tenant
	}
	s.exec(t, holdJobs)
	for _, slug := range []string{"imported", "reimported"} {
		s.command("export", "--cluster", slug, "--file", filepath.Join(s.dumps, slug), "--max-pause", "2m").shows(t, 0)
	}
	s.exec(t, `INSERT INTO public.holds VALUES ('ready', 'activating'), ('switched', 'cleaning'), ('reimported', 'deleted')`)
	awaitFence := func(slug, state string) {
		testkit.Eventually(t, time.Minute, slug+" to be "+state, func() bool {
			return clusters[slug].number("b", "SELECT count(*) FROM queen.fences WHERE tenant = $1 AND state = '"+state+"'") == 1
		})
	}
	op.want(202, "DELETE /clusters/imported", nil)
	op.awaitStatus(404, "GET /clusters/imported")
	op.want(202, "DELETE /clusters/reimported", nil)
	testkit.Eventually(t, time.Minute, "the held deletion to empty the cell", func() bool { return len(clusters["reimported"].rows("a")) == 0 })
	clusters["after"].moveTo("b")
	jobs := map[string]string{"switched": clusters["switched"].startMove(m{"cell": "b"})}
	awaitFence("switched", "active")
	jobs["ready"] = clusters["ready"].startMove(m{"cell": "b"})
	awaitFence("ready", "ready")
	slow := clusters["copying"].startSlowMove("b")
	s.dump(t, "early")
	s.command("reconcile").shows(t, 3, "moving "+s.tenants["ready"], "queenctl moves wait "+jobs["ready"])

	s.exec(t, `TRUNCATE public.holds`)
	op.want(200, "POST /moves/"+slow+"/cancel", nil)
	clusters["copying"].awaitState(slow, "cancelled")
	jobs["copying"], jobs["before"] = clusters["copying"].startMove(m{"cell": "b"}), clusters["before"].startMove(m{"cell": "b"})
	for slug, id := range jobs {
		clusters[slug].awaitState(id, "done")
	}
	op.awaitStatus(404, "GET /clusters/reimported")
	for slug, cell := range map[string]string{"imported": "b", "reimported": "a"} {
		s.command("import", "--plan", "dedicated-s", "--file", filepath.Join(s.dumps, slug), "--tenant", slug, "--cell", cell).shows(t, 0)
		clusters[slug] = s.open(t, slug)
	}
	for _, c := range clusters {
		c.push(t, items("q", "p", "new", 1))
	}
	s.command("reconcile").shows(t, 0, "agree")
	s.dump(t, "late")
	return s
}

func (s *movedAndBackedUp) startGateway(t *testing.T) {
	started := start(t, stack.Options{Dir: s.dir, DSN: s.dsn["local"], Env: []string{movePayloadKey, "QUEENGATE_GATEWAY_WIPE_SETTLE=0s"}})
	*s.system = *started
}

func (s *movedAndBackedUp) dump(t *testing.T, name string) {
	for db, dsn := range s.dsn {
		runPostgres(t, "pg_dump", "-Fc", "-Z0", "--no-sync", "-d", dsn, "-f", filepath.Join(s.dumps, name+db))
	}
}

// restore restores the named databases to their early dump and the others to their late one. "local" is the control database.
func (s *movedAndBackedUp) restore(t *testing.T, early []string, controlSQL string) {
	for _, p := range append(s.brokers, s.stack.Up) {
		p.Kill()
	}
	s.brokers = nil
	for db, dsn := range s.dsn {
		name := "late"
		if slices.Contains(early, db) {
			name = "early"
		}
		runPostgres(t, "psql", "-d", dsn, "-c", "DROP SCHEMA IF EXISTS queen, queengate, public CASCADE; CREATE SCHEMA public")
		runPostgres(t, "pg_restore", "--single-transaction", "-d", dsn, filepath.Join(s.dumps, name+db))
	}
	// Leases end while a real restore runs. The first update is explained in restorable.backUp.
	sql := `TRUNCATE public.holds, queengate.leases; UPDATE queengate.moves SET lease_until = '-infinity', max_bytes_per_sec = 1 << 26;
		UPDATE queengate.cells SET base_url = 'http://127.0.0.1:1';` + controlSQL
	for _, cell := range []string{"a", "b"} {
		url, broker := s.startBroker(t, cell, s.dsn[cell], movePayloadKey)
		s.brokers = append(s.brokers, broker)
		sql += fmt.Sprintf("; UPDATE queengate.cells SET base_url = '%s' WHERE slug = '%s'", url, cell)
	}
	runPostgres(t, "psql", "-d", s.dsn["local"], "-c", sql)
	s.startGateway(t)
	s.awaitJobs(t)
}

func (s *movedAndBackedUp) awaitJobs(t *testing.T) {
	testkit.Eventually(t, 2*time.Minute, "jobs and deletions to end", func() (ended bool) {
		noError(t, s.db.QueryRow(t.Context(), `SELECT NOT EXISTS (SELECT FROM queengate.moves WHERE finished_at IS NULL)
			AND NOT EXISTS (SELECT FROM queengate.clusters WHERE status = 'deleting')`).Scan(&ended))
		return ended
	})
}

var listedDifference = regexp.MustCompile(`(?m)^([a-z-]+) (\S+) in cell (\S+): .*\n  .*?(--repair|queengate export|--attach ID|--wipe ID|--assign ID --cell \w+)`)

func (s *movedAndBackedUp) slugOf(tenant string) string {
	for slug, id := range s.tenants {
		if id == tenant {
			return slug
		}
	}
	return tenant
}

// differences returns "kind@cell" for each difference, by cluster.
func (s *movedAndBackedUp) differences() map[string]string {
	found := map[string]string{}
	for _, d := range listedDifference.FindAllStringSubmatch(string(s.command("reconcile").body), -1) {
		found[s.slugOf(d[2])] += d[1] + "@" + d[3] + " "
	}
	return found
}

// followAdvice runs the first repair that reconcile offers, until the databases agree.
func (s *movedAndBackedUp) followAdvice(t *testing.T) {
	out := s.command("reconcile", "--repair")
	for range 4 * len(s.tenants) {
		if out.status != 3 {
			break
		}
		// Repairs that were made are printed too, without a flag.
		d := listedDifference.FindStringSubmatch(string(out.body))
		if d == nil {
			break
		}
		args := strings.Fields("reconcile " + strings.Replace(d[4], "ID", d[2], 1))
		if slug := s.slugOf(d[2]); d[1] == "orphaned" {
			args = append(args, "--tenant", slug, "--cluster", slug, "--plan", "dedicated-s")
		} else if d[4] == "queengate export" {
			s.command("export", "--cluster", slug, "--cell", d[3], "--file", filepath.Join(t.TempDir(), "saved"), "--max-pause", "2m").shows(t, 0)
			args = []string{"reconcile", "--wipe", d[2], "--cell", d[3]}
		}
		out = s.command(args...)
	}
	out.shows(t, 0, "agree")
}

// rescue follows "Recover a missing cluster" of the manual.
func (s *movedAndBackedUp) rescue(t *testing.T, slug string) {
	dsn := pgtest.DSN(t)
	runPostgres(t, "pg_restore", "--single-transaction", "-d", dsn, filepath.Join(s.dumps, "earlya"))
	url, _ := s.startBroker(t, "rescue", dsn, movePayloadKey, "QUEENGATE_BROKER_RESCUE=true")
	s.asOperator(t).want(201, "POST /cells", m{"slug": "rescue", "base_url": url, "status": "draining"})
	s.command("reconcile", "--assign", s.tenants[slug], "--cell", "rescue").shows(t, 3, "assigned to cell rescue")
	s.command("reconcile", "--wipe", s.tenants[slug], "--cell", "b").shows(t, 3, "wiped")
	s.open(t, slug).moveTo("b")
	s.asOperator(t).want(200, "DELETE /cells/rescue", nil)
}

// messages requires that the cluster accepts a push, and returns the earlier messages.
func (c *movable) messages() (got string) {
	c.push(c.t, items("q", "p", "last", 1))
	for {
		for _, msg := range c.pop(c.t, "q", "consumerGroup=all&subscriptionMode=all&batch=10&wait=true&autoAck=true").Messages {
			if msg.TransactionID == "last-0" {
				return got
			}
			got += strings.TrimSuffix(msg.TransactionID, "-0") + " "
		}
	}
}

func TestRestoresAroundAMove(t *testing.T) {
	t.Parallel()
	s := moveAndBackUp(t)
	for _, c := range []struct {
		name       string
		early      []string
		controlSQL string
		meanwhile  func(*testing.T)
		want       map[string]string // the differences, and the messages after the repairs; by default "-> old new"
	}{
		{
			name: "the source", early: []string{"a"},
			want: map[string]string{
				"before": "misplaced@a -> old new", "copying": "misplaced@a -> old new", "ready": "misplaced@a -> old new",
				"switched": "misplaced@a -> old new", "reimported": "missing@a ->",
			},
			meanwhile: func(t *testing.T) {
				s.command("reconcile", "--wipe", s.tenants["ready"]).shows(t, 3, "wiped")
				s.open(t, "ready").moveTo("a")
			},
		},
		{
			name: "the target", early: []string{"b"},
			want: map[string]string{
				"before": "missing@b -> old", "copying": "missing@b -> deleted", "ready": "interrupted@b -> old",
				"switched": "-> old", "after": "-> old", "imported": "missing@b ->",
			},
			meanwhile: func(t *testing.T) {
				s.open(t, "before").push(t, items("q", "p", "since", 1))
				s.command("reconcile").shows(t, 3, "missing "+s.tenants["before"], "has other data")
				s.asOperator(t).want(202, "DELETE /clusters/copying", nil)
				s.awaitJobs(t)
				s.rescue(t, "before")
			},
		},
		{
			name: "the control database", early: []string{"local"},
			want: map[string]string{
				"before": "wrong-cell@b -> old new", "copying": "wrong-cell@b -> old new", "ready": "wrong-cell@b -> old new",
				"imported": "orphaned@b -> old new", "reimported": "orphaned@a -> old new",
			},
		},
		{
			name: "both cells, while a job is about to delete the source's copy", early: []string{"a", "b"},
			controlSQL: `UPDATE queengate.moves SET state = 'cleaning', finished_at = NULL WHERE cluster = 'before'`,
			want: map[string]string{
				"before": "misplaced@a -> old", "copying": "wrong-cell@a -> old", "ready": "misplaced@a interrupted@b -> old",
				"switched": "misplaced@a -> old", "after": "-> old", "imported": "missing@b ->", "reimported": "missing@a ->",
			},
			meanwhile: func(t *testing.T) {
				s.asOperator(t).get("/moves?cluster=before").shows(t, 200, `"failed"`, "cell a keeps its copy")
				for _, slug := range []string{"before", "copying"} {
					s.command("reconcile", "--wipe", s.tenants[slug]).shows(t, 1, "nothing was changed")
				}
			},
		},
		{
			name: "the control database and the source", early: []string{"local", "a"},
			want: map[string]string{
				"before": "conflict@b -> old new", "copying": "conflict@b -> old new", "ready": "conflict@b -> old new", "imported": "orphaned@b -> old new",
				"reimported": "-> deleted",
			},
			meanwhile: func(t *testing.T) {
				s.command("reconcile", "--wipe", s.tenants["before"]).shows(t, 1, "nothing was changed")
			},
		},
		{
			name: "the control database and the target", early: []string{"local", "b"},
			want: map[string]string{
				"before": "missing@a ->", "copying": "missing@a ->", "ready": "wrong-cell@b -> old", "switched": "-> old", "after": "-> old",
				"imported": "-> deleted", "reimported": "orphaned@a -> old new",
			},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			s.restore(t, c.early, c.controlSQL)
			got := s.differences()
			if c.meanwhile != nil {
				c.meanwhile(t)
			}
			s.followAdvice(t)
			want := map[string]string{}
			for slug := range s.tenants {
				want[slug] = "-> old new"
				if s.asOperator(t).do("GET /clusters/"+slug, nil).status == 404 {
					got[slug] += "-> deleted"
				} else {
					got[slug] = strings.TrimSpace(got[slug] + "-> " + s.open(t, slug).messages())
				}
			}
			maps.Copy(want, c.want)
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}
