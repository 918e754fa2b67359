//go:build system

package e2e

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/pg/embedpg"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/tls/certstore"
)

// rehearsalScript joins the sh blocks of one section of the backup page. test/deploy runs the others.
func rehearsalScript(t *testing.T) string {
	t.Helper()
	_, rest, found := strings.Cut(readPage(t, "operations/backup.md"), "\n## Rehearse a restore\n")
	if !found {
		t.Fatal("operations/backup.md has no section on rehearsing a restore")
	}
	section, _, _ := strings.Cut(rest, "\n## ")
	var script strings.Builder
	for _, block := range shellBlock.FindAllStringSubmatch(section, -1) {
		script.WriteString(block[1])
	}
	return script.String()
}

func TestRehearsal(t *testing.T) {
	t.Parallel()
	bins, err := embedpg.Find(0)
	noError(t, err)
	server := pgtest.NewServer(t, nil, "archive_mode=on")
	backup, dir, dsn := server.Host, t.TempDir(), server.DSN()+" dbname=queen"
	server.Set("archive_command", "mkdir -p "+backup+"/wal && gzip -1 < %p > "+backup+"/wal/%f.gz")
	server.Exec("CREATE DATABASE queen")
	s := &twoCells{system: start(t, stack.Options{Dir: dir, DSN: dsn, Args: []string{"--kafka", "127.0.0.1:0"}, Env: []string{
		"QUEENGATE_WEBHOOKS_NETWORKS=127.0.0.1/32", "QUEENGATE_LOGIN_PUBLIC_URL=https://queues.example", providerNetwork,
	}})}
	s.cells = map[string]*pgxpool.Pool{"local": s.db}
	shell := func(script string) reply {
		// The page's user postgres is the owner of the test's server.
		const prelude = `runuser() { shift 3; if [ $UID = 0 ]; then setpriv $(stat -c '--reuid %u --regid %g' $HOME) --clear-groups "$@"; else "$@"; fi; }
			trap '[ ! -e "${COPY-}/data/postmaster.pid" ] || runuser -u postgres -- pg_ctl -D $COPY/data stop' EXIT
			`
		cmd := exec.CommandContext(t.Context(), "bash", "-c", guidePrelude+prelude+
			strings.NewReplacer("/backup", backup, "/var/tmp", backup, "/usr/lib/postgresql/$(cat $BASE/PG_VERSION)/bin", bins.Dir).Replace(script))
		cmd.Dir, cmd.Env = backup, []string{
			"HOME=" + backup, "BASE=" + backup + "/base", "DSN=" + dsn, "KEYS=" + filepath.Join(dir, "keys"),
			"PATH=" + filepath.Dir(s.stack.Binary) + ":" + bins.Dir + ":" + os.Getenv("PATH"),
		}
		out, _ := cmd.CombinedOutput()
		return reply{status: cmd.ProcessState.ExitCode(), body: out}
	}
	shell(`runuser -u postgres -- pg_basebackup -d "$DSN" -D $BASE -c fast --no-sync
		mkdir -p etc/queengate/keys/{broker,gateway} other
		cp $KEYS/cell.key etc/queengate/keys; cp $KEYS/encryption.key etc/queengate/keys/broker/broker.encryption_key
		printf %064d 0 > etc/queengate/keys/gateway/acme.storage_keys
		tar -czf queengate-settings.tar.gz etc
		openssl genpkey -algorithm ed25519 > other/cell.key`).shows(t, 0)

	// All of this is only in the WAL archive.
	c := s.newMovable(t)
	c.api.want(200, "POST /api/v1/configure", m{"queue": "source", "options": m{"encryptionEnabled": true}})
	c.fill()
	c.api.want(200, "PUT /api/v1/schedules/n", m{"queue": "q", "cron": "@daily", "payload": 1, "paused": true})
	_, member := c.operator.newMember(c.slug, "admin")
	member.enableTOTP()
	c.operator.newSSOTenant(newRogueProvider(t))
	receiver := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(receiver.Close)
	c.operator.want(201, "POST /clusters/demo/webhooks", m{"url": receiver.URL})
	certificates, err := certstore.New(s.db, make([]byte, 32))
	noError(t, err)
	noError(t, certificates.Store(t.Context(), "account", []byte("key")))
	last := server.Ask("SELECT pg_walfile_name(pg_switch_wal())")
	testkit.Eventually(t, time.Minute, "the WAL to be archived", func() bool {
		return server.Ask("SELECT coalesce(last_archived_wal, '') FROM pg_stat_archiver") >= last
	})
	shell(rehearsalScript(t)+`[ -z "$(find /backup/wal -name '00000002*')" ]`).shows(t, 0,
		"the backup is whole", "last used it at", "webhook secrets read: 1", "TOTP secrets read: 1", "schedule payloads read: 1",
		"single sign-on secrets read: 1", "ACME records read: 1", "dead letters read: 1", "delayed jobs read: 1", "stream states read: 1")

	const rehearse = `exec queengate rehearse --control "$DSN" --keys `
	shell(rehearse+"$KEYS").shows(t, 1, "gateways or brokers are connected")
	s.stop(t)
	testkit.Eventually(t, time.Minute, "the sessions to end", func() bool {
		return server.Ask("SELECT count(*)::text FROM pg_stat_activity WHERE application_name LIKE 'queengate-%'") == "0"
	})
	shell(rehearse+"$KEYS").shows(t, 1, "FAILED", "1 of 1 certificates")
	shell(rehearse+"other").shows(t, 1, "1 of 1 webhook", "1 of 1 TOTP", "1 of 1 schedule", "messages are unreadable", "1 of 1 dead", "1 of 1 timers", "1 of 1 stream")
	shell(rehearse+"etc").shows(t, 2, "cell.key")
	shell(rehearse+`$KEYS --cell "typo=$DSN"`).shows(t, 1, "lists only the cells")
	shell(rehearse+`$KEYS --cell "local=$DSN dbname=postgres"`).shows(t, 1, "cell local: the schema is older")
	shell(rehearse+`$KEYS --cell "local=`+migratedDSN(t)+`"`).shows(t, 1, "no broker has ever used")

	db, err := pgx.Connect(t.Context(), dsn)
	noError(t, err)
	defer db.Close(t.Context())
	for _, damage := range []struct {
		sql    string
		status int
		want   string
	}{
		{"INSERT INTO queen.tenants (tenant_id) VALUES (gen_random_uuid())", 3, "DIFFERS cell local: orphaned"},
		{"UPDATE queen.log_segments SET blob = substr(blob, 1, length(blob) - 1)", 1, "messages are unreadable"},
		{"TRUNCATE queen.log_segments", 1, "missing segments"},
		{"DROP INDEX queen.backlog_history_age", 1, "index backlog_history_age"},
		{"DROP TABLE queengate.signups CASCADE", 1, "table queengate.signups"},
	} {
		_, err := db.Exec(t.Context(), damage.sql)
		noError(t, err)
		shell(rehearse+"etc/queengate/keys").shows(t, damage.status, damage.want)
	}
}
