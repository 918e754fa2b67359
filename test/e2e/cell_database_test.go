//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

// checkedCell is a cell of two brokers with a PostgreSQL of its own.
type checkedCell struct {
	*movingFleet
	client apitest.Client
	pushed int
}

// newCheckedCell prepares the cell with a program, or with this checkout's if binary is empty.
func newCheckedCell(t *testing.T, binary string) *checkedCell {
	f := &movingFleet{t: t, server: pgtest.NewServer(t, nil), control: "control", cell: "cell"}
	for _, name := range []string{"control", "cell", "other"} {
		f.server.Exec("CREATE DATABASE " + name)
	}
	f.Stack = stack.New(t, stack.Options{
		Binary:   binary,
		Gateways: 1, Brokers: 2, DSN: f.dsn(f.cell), ControlDSN: f.dsn(f.control), Env: []string{"QUEENGATE_BROKER_DRAIN_DELAY=0s"},
	})
	f.ask(f.control, `SELECT queengate.set_cluster_spread(id, 2) FROM queengate.clusters`)
	return &checkedCell{movingFleet: f, client: jsonClient("http://"+f.Gateways[0].Addr, http.DefaultClient, f.Cells[0].Key)}
}

func (c *checkedCell) recordedID() string {
	return c.ask(c.control, "SELECT database_id FROM queengate.cells")
}

// restart starts a server again with further settings.
func (c *checkedCell) restart(s *stack.Server, env ...string) {
	c.t.Helper()
	s.Stop(c.t)
	s.Env = append(s.Env, env...)
	stack.StartServers(c.t, s)
}

// useOther gives a broker that is not running the database of another installation.
func (c *checkedCell) useOther(b *stack.Server) {
	b.Env = append(b.Env, "QUEENGATE_POSTGRES_DSN="+c.dsn("other"), "QUEENGATE_BROKER_MIGRATE=true")
}

// push stores messages in enough partitions to use both brokers, and waits until the cell's database has all so far.
func (c *checkedCell) push() {
	c.t.Helper()
	for i := range 20 {
		id := uniqueSlug()
		testkit.Eventually(c.t, time.Minute, "a push to be confirmed", func() bool {
			r, err := c.client.Try(c.t.Context(), "POST", "/api/v1/push", items(fmt.Sprint("q", i%4), fmt.Sprint(i), id, 1))
			return err == nil && r.Status == http.StatusCreated
		})
		c.pushed++
	}
	testkit.Eventually(c.t, time.Minute, "all messages in the cell's database", func() bool {
		return c.ask(c.cell, "SELECT sum(last_offset + 1) FROM queen.log_partitions") == fmt.Sprint(c.pushed)
	})
}

func (c *checkedCell) awaitHealth(want string) {
	c.t.Helper()
	ops := jsonClient("http://"+c.Gateways[0].Ops, http.DefaultClient, "")
	testkit.Eventually(c.t, time.Minute, "the gateway to report "+want, func() bool {
		return strings.Contains(string(ops.Do(c.t, "GET", "/healthz", nil).Body), want)
	})
}

func TestACellUsesOneDatabase(t *testing.T) {
	t.Parallel()
	c := newCheckedCell(t, "")
	right, wrong := c.Brokers[0], c.Brokers[1]
	correct := func() { c.restart(wrong, "QUEENGATE_POSTGRES_DSN="+c.dsn(c.cell)) }
	wantRefused := func() {
		t.Helper()
		if r := c.client.Do(t, "POST", "/api/v1/push", items("q", "p", uniqueSlug(), 1)); r.Status < 500 {
			t.Fatalf("a push got %d %s", r.Status, r.Body)
		}
	}

	// A broker restarts at its address with another database.
	c.Start(t)
	c.push()
	testkit.Eventually(t, time.Minute, "the id to be recorded", func() bool { return c.recordedID() != "" })
	id := c.recordedID()
	wrong.Stop(t)
	c.useOther(wrong)
	stack.StartServers(t, wrong)
	c.awaitHealth("refuses this gateway's token")
	c.push()
	right.Stop(t)
	wantRefused()
	c.awaitHealth("but the cell has " + id)
	stack.StartServers(t, right)

	// The brokers disagree at the first contact.
	c.ask(c.control, "UPDATE queengate.cells SET database_id = NULL")
	c.awaitHealth("the brokers of the cell use different databases")
	wantRefused()
	c.reconcile(1, "the brokers use different databases")
	correct()
	c.push()
	testkit.Eventually(t, time.Minute, "the id to be recorded again", func() bool { return c.recordedID() == id })
	if n := c.ask("other", "SELECT count(*) FROM queen.log_partitions"); n != "0" {
		t.Fatalf("the other database has %s partitions", n)
	}

	// The operator replaces the database on purpose.
	for _, b := range c.Brokers {
		b.Stop(t)
		c.useOther(b)
		stack.StartServers(t, b)
	}
	wantRefused()
	operator := c.Run(t, "operator", "--email", "operator@example.com", "--key", "test")
	key := apitest.Decode[map[string]any](t, operator)["operator_key"].(string)
	api, err := control.New(control.Options{URL: "http://" + c.Gateways[0].Addr, Key: key})
	noError(t, err)
	brokers := jsonClient("http://"+c.Gateways[0].Addr, http.DefaultClient, key).Do(t, "GET", wire.AdminPrefix+"/cells/local/brokers", nil)
	advice := regexp.MustCompile(`"wrong_database".*--database-id ([0-9-]+)`).FindSubmatch(brokers.Body)
	if advice == nil {
		t.Fatalf("the brokers are %s", brokers.Body)
	}
	_, err = api.UpdateCell(t.Context(), "local", wire.CellPatch{DatabaseID: new(string(advice[1]))})
	noError(t, err)
	c.cell, c.pushed = "other", 0
	c.push()
}

// The servers begin with the last release if QUEENGATE_TEST_RELEASES names it.
func TestARollingUpgradeRecordsTheDatabase(t *testing.T) {
	t.Parallel()
	var released string
	if trees := stack.Releases(); len(trees) > 0 {
		released = filepath.Join(trees[len(trees)-1], "queengate")
	}
	c := newCheckedCell(t, released)
	c.Start(t)
	c.push()
	c.Binary = stack.Binary(t)
	c.Run(t, "migrate")
	for _, s := range []*stack.Server{c.Brokers[0], c.Gateways[0], c.Brokers[1]} {
		c.push()
		s.Binary = c.Binary
		c.restart(s)
	}
	testkit.Eventually(t, time.Minute, "the id to be recorded", func() bool { return c.recordedID() != "" })
	c.push()
}

// Both databases are on the server, so each event replaces the control database too.
func TestACellKeepsItsDatabaseThroughMajorUpgrades(t *testing.T) {
	t.Parallel()
	c := newCheckedCell(t, "")
	c.Start(t)
	c.push()
	testkit.Eventually(t, time.Minute, "the id to be recorded", func() bool { return c.recordedID() != "" })
	id := c.recordedID()
	const systemID = "SELECT system_identifier::text FROM pg_control_system()"
	before := c.server.Ask(systemID)
	for _, upgrade := range []func(){
		c.server.Upgrade,
		func() { c.control, c.cell = c.copyOf(c.control), c.copyOf(c.cell) },
	} {
		for _, s := range slices.Concat(c.Gateways, c.Brokers) {
			s.Stop(t)
		}
		upgrade()
		c.start(slices.Concat(c.Brokers, c.Gateways)...)
		c.push()
	}
	if c.recordedID() != id || c.server.Ask(systemID) == before {
		t.Errorf("the database id went from %s to %s, and the system identifier from %s to %s",
			id, c.recordedID(), before, c.server.Ask(systemID))
	}
}

// It follows docs/operations/key-rotation.md, and then takes the keys away.
func TestServersStartThroughKeyRotationsButNotWithoutTheirKeys(t *testing.T) {
	t.Parallel()
	c := newCheckedCell(t, "")
	gateway := c.Gateways[0]
	oldKey, newKey, wrongKey := strings.Repeat("01", 31)+"aa", strings.Repeat("02", 31)+"aa", strings.Repeat("03", 31)+"aa"
	for _, b := range c.Brokers {
		b.Env = append(b.Env, "QUEENGATE_BROKER_ENCRYPTION_KEY="+oldKey)
	}
	c.Start(t)
	for path, body := range map[string]any{
		"POST /api/v1/configure":        map[string]any{"queue": "q0", "options": map[string]any{"encryptionEnabled": true}},
		"PUT /api/v1/schedules/nightly": map[string]any{"queue": "ticks", "cron": "30 2 1 1 *", "payload": 1},
	} {
		method, path, _ := strings.Cut(path, " ")
		if r := c.client.Do(t, method, path, body); r.Status >= 300 {
			t.Fatalf("%s: %d %s", path, r.Status, r.Body)
		}
	}
	c.push()
	restartBrokers := func(env ...string) {
		for _, b := range c.Brokers {
			c.restart(b, env...)
		}
		c.push()
	}
	useStorageKeys := func(keys string) {
		c.restart(gateway, "QUEENGATE_ACME_STORAGE_KEYS="+keys)
		testkit.Eventually(t, time.Minute, "the re-encryption", func() bool {
			return strings.Contains(gateway.Output(), "schedules are re-encrypted")
		})
	}
	writeMeshSecrets := func(secrets string) {
		noError(t, os.WriteFile(filepath.Join(c.Dir, "mesh.secret"), []byte(secrets), 0o600))
	}
	writeMeshSecrets(oldKey)

	// The brokers' keys rotate side by side: the encryption key, the mesh secret and the public cell key.
	next, err := datadir.Open(t.TempDir())
	noError(t, err)
	defer next.Close()
	_, err = next.EnsureCellKey()
	noError(t, err)
	trusted := func(dir string) string {
		settings, err := launch.CellSettings(dir, "local")
		noError(t, err)
		i := slices.IndexFunc(settings, func(s string) bool { return strings.HasPrefix(s, "QUEENGATE_BROKER_CELL_KEYS=") })
		return strings.TrimPrefix(settings[i], "QUEENGATE_BROKER_CELL_KEYS=")
	}
	useStorageKeys(oldKey)
	writeMeshSecrets(oldKey + "," + newKey)
	restartBrokers("QUEENGATE_BROKER_ENCRYPTION_READ_KEYS="+newKey, "QUEENGATE_BROKER_CELL_KEYS="+trusted(c.Dir)+","+trusted(next.Path()))
	c.restart(gateway, "QUEENGATE_GATEWAY_CELL_KEY_FILE="+next.Path("keys", "cell.key"))
	writeMeshSecrets(newKey + "," + oldKey)
	restartBrokers("QUEENGATE_BROKER_ENCRYPTION_KEY="+newKey, "QUEENGATE_BROKER_ENCRYPTION_READ_KEYS="+oldKey)
	writeMeshSecrets(newKey)
	restartBrokers("QUEENGATE_BROKER_CELL_KEYS=" + trusted(next.Path()))
	useStorageKeys(newKey + "," + oldKey)
	c.restart(gateway, "QUEENGATE_ACME_STORAGE_KEYS="+newKey)
	c.push()

	noReadKey := "QUEENGATE_BROKER_ENCRYPTION_READ_KEYS=" + wrongKey
	for s, lost := range map[*stack.Server]struct {
		env  []string
		flag string
	}{
		gateway:      {[]string{"QUEENGATE_ACME_STORAGE_KEYS=" + wrongKey}, "--secrets"},
		c.Brokers[0]: {[]string{"QUEENGATE_BROKER_ENCRYPTION_KEY=" + wrongKey, noReadKey}, "--messages"},
	} {
		discard := func() ([]byte, error) {
			cmd := c.Command("discard-unreadable", lost.flag, "--yes")
			cmd.Env = slices.Concat(cmd.Env, s.Env, lost.env)
			return cmd.CombinedOutput()
		}
		if out, err := discard(); err == nil || !strings.Contains(string(out), "running servers may have the missing key") {
			t.Fatalf("%s beside a running %s: %v\n%s", lost.flag, s.Command, err, out)
		}
		s.Stop(t)
		if s != gateway {
			c.Brokers[1].Stop(t)
		}
		s.Env = append(s.Env, lost.env...)
		if err := s.TryStart(t); err == nil || !strings.Contains(err.Error(), "discard-unreadable "+lost.flag) {
			t.Fatalf("a %s with another key: %v", s.Command, err)
		}
		if out, err := discard(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		stack.StartServers(t, s)
	}
	const unbalanced = `SELECT count(*) FROM queen.log_partitions p
		WHERE retained_bytes <> (SELECT sum(raw_bytes) FROM queen.log_segments s WHERE s.partition_id = p.id)`
	if n := c.ask(c.cell, unbalanced); n != "0" {
		t.Errorf("%s partitions count other bytes than their segments", n)
	}
}
