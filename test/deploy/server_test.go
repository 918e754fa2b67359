//go:build deploy

package deploy

import (
	"fmt"
	"strings"
	"testing"
)

// saveKey follows the commands of a first-server page.
const saveKey = `echo "$KEY" > ~/key`

// TestServer follows the manual through the life of one server. Each step builds on those before it.
func TestServer(t *testing.T) {
	t.Parallel()
	m := boot(t)
	for _, step := range []struct {
		name string
		run  func(*testing.T, *machine)
	}{
		{"first server", firstServer},
		{"commands of a unit", unitCommands},
		{"key rotation", rotateKeys},
		{"upgrade", upgradePackage},
		{"point-in-time recovery", recoverToAPointInTime},
		{"dump on a new server", restoreADump},
		{"another cell", addACell},
		{"removal", removeAndReinstall},
		{"a root-only secret", addASecret},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.run(t, m) }) {
			return
		}
	}
}

func firstServer(t *testing.T, m *machine) {
	m.run(t, commands(t, "first-server.md", "Your first server"), saveKey, `
		queenctl keys create acme tests --scopes produce,consume,read,admin > ~/key
		retry api configure --json '{"queue": "checks", "options": {"encryptionEnabled": true}}'
		push one
		sdk_packages https://acme.mq.example.com
		stat -c %U /proc/$(systemctl show -P MainPID queengate-gateway@1)/.   # prints: queengate-gateway
		test -z "$(find /etc/queengate/keys -perm /077)"`)

	// Setup can be repeated, and refuses what it would have to misread or overwrite.
	m.run(t, `before=$(settings)
		queengate-setup mq.example.com ops@example.com
		must_fail queengate-setup other.example.com ops@example.com     # prints: has another domain
		must_fail queengate-setup https://mq.example.com ops@example.com  # prints: want a host name
		test "$before" = "$(settings)"
		messages one`)
}

func unitCommands(t *testing.T, m *machine) {
	m.run(t, commands(t, "installing.md", "Run a command with a unit's settings"),
		commands(t, "runbook.md", "QueengateMaintenanceForgotten"), `
		echo 'pass$HOME%word' | queengate exec gateway@1 operator --email ops@example.com --password-file -
		curl -fsS https://mq.example.com/auth/login --json '{"email": "ops@example.com", "password": "pass$HOME%word"}'
		must_fail queengate exec gateway@1 '$HOME%h'   # prints: no command "$HOME%h"

		echo junk > /etc/queengate/keys/broker/broker.encryption_read_keys
		queengate exec broker@1 check-config broker || echo "status $?"   # prints: status 2
		rm /etc/queengate/keys/broker/broker.encryption_read_keys

		echo QUEENGATE_REDIS_URL_FILE=/etc/queengate/keys/mesh.secret > /etc/queengate/gateway-1.env
		must_fail queengate exec gateway@1 check-config gateway   # prints: /etc/queengate/keys/gateway
		rm /etc/queengate/gateway-1.env
		messages one`)
}

func rotateKeys(t *testing.T, m *machine) {
	// The server must work after every step, and no certificate may be ordered again.
	const certificate = `openssl s_client -connect acme.mq.example.com:443 </dev/null 2>/dev/null | openssl x509 -noout -serial`
	serial := m.run(t, certificate)
	page, _, _ := strings.Cut(read(t, repository+"docs/operations/key-rotation.md"), "## With Compose") // TestContainersCompose runs the rest
	m.run(t, `cp -a /etc/queengate/keys old-keys`, strings.Join(blocksOf(t, page, "Rotate keys", "sh"), "messages one\n"), `
		for key in cell.key cell.pub mesh.secret broker/broker.encryption_key; do must_fail cmp -s $key ~/old-keys/$key; done
		push two; messages one two
		queengate operator-token --cell-key ~/old-keys/cell.key | curl -s -H @- -w '%{http_code}' 127.0.0.1:6632/api/v1/system/maintenance   # prints: 401
		journalctl -u queengate-broker@1 -o cat | grep -E '"key":"[0-9a-f]{16}"'`)
	if after := m.run(t, certificate); after != serial {
		t.Errorf("the certificate changed from %s to %s", serial, after)
	}
}

func upgradePackage(t *testing.T, m *machine) {
	// The next release is this one with a higher version and other default settings.
	m.run(t, `dpkg-deb -R queengate_*.deb next && rm queengate_*.deb
		sed -i '/^Version:/s/$/+next/' next/DEBIAN/control
		echo QUEENGATE_LOG_LEVEL=error >> next/usr/share/queengate/examples/broker.env
		dpkg-deb -Znone -b next queengate_next.deb
		echo QUEENGATE_LOG_LEVEL=info >> /etc/queengate/broker.env
		pids() { systemctl show -P MainPID queengate-broker@1 queengate-gateway@1; }
		before=$(settings) running=$(pids)`,
		blocks(t, "upgrading.md", "With the Debian package")[0], `test "$running" = "$(pids)"`,
		strings.Join(blocks(t, "upgrading.md", "With the Debian package")[1:], ""), `
		dpkg-query -W queengate   # prints: +next
		test "$before" = "$(settings)" -a "$running" != "$(pids)"
		messages one two`)
}

func recoverToAPointInTime(t *testing.T, m *machine) {
	m.run(t, commands(t, "backup.md", "Point-in-time recovery"), `
		curl -fs --retry 60 --retry-delay 1 --retry-all-errors http://127.0.0.1:6632/readyz
		sql() { runuser -u postgres -- psql queen -Atc "$1"; }
		sql "SELECT queengate.schedule_deletion(queengate.create_tenant('reopened'), NULL)"
		push three; TARGET=$(date '+%F %T.%6N%:::z'); push undone
		sql "SELECT queengate.undo_deletion(id, NULL) FROM queengate.tenants WHERE slug = 'reopened'"`,
		blocks(t, "backup.md", "1. Stop Queengate")[0],
		commands(t, "backup.md", "2a. Restore to a point in time"),
		commands(t, "backup.md", "3. Start Queengate"),
		commands(t, "backup.md", "4. Reconcile"),
		"push four; messages one two three four", `
		queengate exec gateway@1 reconcile   # prints: pending deletion: tenant reopened
		sql "SELECT count(*) || ' postponed' FROM queengate.operations WHERE action = 'deletion_postponed'"   # prints: 1 postponed`)
}

// TestRescue repairs two tenants' mistakes from one base backup.
func TestRescue(t *testing.T) {
	t.Parallel()
	m := boot(t)
	m.run(t, commands(t, "first-server.md", "Your first server"), `
		queenctl keys create acme tests --scopes produce,consume,read,admin > ~/key
		retry api configure --json '{"queue": "checks", "options": {"encryptionEnabled": true}}'
		push one
		queenctl tenants create globex
		queenctl clusters create globex --tenant globex --plan pro
		OLD_KEY=$(queenctl keys create globex first)
		retry on globex $OLD_KEY push kept
		echo QUEENGATE_GATEWAY_WIPE_SETTLE=3s >> /etc/queengate/gateway.env
		systemctl restart queengate-gateway@1`,
		commands(t, "backup.md", "Point-in-time recovery"), `
		must_fail test -e /backup/wal/000000010000000000000001.gz   # pruned
		curl -fs --retry 60 --retry-delay 1 --retry-all-errors http://127.0.0.1:6632/readyz
		push two; archive
		gunzip /backup/wal/*.gz   # as the manual of 0.6.0 archived them
		push three; sleep 1   # queenctl prints whole seconds
		queenctl tenants delete globex --yes
		gone() { ! queenctl tenants list | grep globex; }
		retry gone
		api resources/queues/checks -X DELETE; push today; archive
		TARGET=$(export TZ=UTC`, commands(t, "rescue.md", "Choose the moment"), `)
		echo "$TARGET"
		TARGET=$(grep -o '^[-0-9]*T[:0-9]*Z' <<< "$TARGET")`,
		commands(t, "rescue.md", "Rescue one tenant"), `
		messages today
		retry on acme-yesterday $COPY_KEY messages one two three
		must_fail on acme-yesterday $(<~/key) api resources/queues
		retry on globex $NEW_KEY push back
		on globex $NEW_KEY messages kept back
		must_fail on globex $OLD_KEY push refused
		must_fail ls /backup/wal/00000002*`)
}

func restoreADump(t *testing.T, m *machine) {
	m.run(t, commands(t, "backup.md", "Keys and settings"), commands(t, "backup.md", "Dumps"), `
		push undone
		cd; apt-get purge -y queengate
		pg_dropcluster --stop 15 main && pg_createcluster --start 15 main
		rm -r /etc/queengate /etc/systemd/system/{,multi-user.target.wants/}queengate-* /var/lib/{,private/}queengate`,
		commands(t, "first-server.md", "1. Install"),
		blocks(t, "backup.md", "1. Stop Queengate")[1],
		commands(t, "backup.md", "2b. Or restore a dump"),
		commands(t, "backup.md", "3. Start Queengate"),
		"messages one two three four")
}

func addACell(t *testing.T, m *machine) {
	second := boot(t)
	onHost(t, fmt.Sprintf(`
		nsenter -n -t %[1]s ip link add eth0 type veth peer name eth0 netns %[2]s
		nsenter -n -t %[1]s sh -c 'ip addr add 10.0.1.10/24 dev eth0 && ip link set eth0 up'
		nsenter -n -t %[2]s sh -c 'ip addr add 10.0.1.11/24 dev eth0 && ip link set eth0 up'
		cp %[3]s/etc/queengate/keys/cell.pub %[4]s/root/
		echo 'postgres://b:secret@10.0.1.10:5433/b?sslmode=disable' > %[4]s/root/postgres.dsn`, m.init, second.init, m.root, second.root))
	m.run(t, `cd /; pg_createcluster -p 5433 -o 'listen_addresses=*' 15 b
		echo 'host b b 10.0.1.11/32 scram-sha-256' >> /etc/postgresql/15/b/pg_hba.conf
		pg_ctlcluster 15 b start
		runuser -u postgres -- psql -p 5433 -c "CREATE ROLE b LOGIN PASSWORD 'secret'" -c 'CREATE DATABASE b OWNER b ENCODING UTF8 TEMPLATE template0'`)
	second.run(t, commands(t, "moving-clusters.md", "With the Debian package"), "systemctl start queengate-migrate")
	m.run(t, commands(t, "moving-clusters.md", "Register it"), `
		curl -fsS --retry 30 --retry-delay 2 --retry-all-errors https://globex.mq.example.com/api/v1/push \
			-H "Authorization: Bearer $(queenctl keys create globex first)" --json '{"items": [{"queue": "in-cell-b", "payload": 1}]}'
		cd /; runuser -u postgres -- psql -p 5433 b -c 'SELECT name FROM queen.queues'   # prints: (1 row)
		messages one two three four`)
}

func removeAndReinstall(t *testing.T, m *machine) {
	m.run(t, `before=$(settings)`, commands(t, "installing.md", "Remove"), `
		must_fail test -e /usr/bin/queengate
		must_fail systemctl is-active queengate-broker@1 queengate-gateway@1
		test "$before" = "$(settings)" -a -d /var/lib/private/queengate/broker-1/spool
		apt-get install -y ./queengate_*.deb
		systemctl start queengate-broker@1 queengate-gateway@1
		test "$before" = "$(settings)"
		messages one two three four`)
}

func addASecret(t *testing.T, m *machine) {
	m.run(t, "openssl rand -base64 32 > tsig", commands(t, "installing.md", "Add a secret"),
		"curl -fs --retry 60 --retry-delay 1 --retry-all-errors http://127.0.0.1:9090/readyz")
}

// TestUpgradeFromThePreviousRelease sets a server up from the previous release's package and manual.
func TestUpgradeFromThePreviousRelease(t *testing.T) {
	t.Parallel()
	m := boot(t)
	onHost(t, fmt.Sprintf("mkdir %[2]s/root/previous && cp %[1]s/dist/*.deb %[2]s/root/previous/", previous, m.root))
	setup := blocksOf(t, read(t, previous+"/docs/operations/first-server.md"), "Your first server", "sh")
	m.run(t, "cd previous", strings.Join(setup, "\n"), saveKey, "push one")
	m.run(t, "before=$(settings)", commands(t, "upgrading.md", "With the Debian package"), `
		test "$before" = "$(settings)"
		for unit in broker gateway; do test "$(readlink /proc/$(systemctl show -P MainPID queengate-$unit@1)/exe)" = /usr/bin/queengate; done
		push two; messages one two`)
}

// TestSwitchToThePackage starts from a server that was set up from an archive.
func TestSwitchToThePackage(t *testing.T) {
	t.Parallel()
	m := boot(t)
	onHost(t, fmt.Sprintf("cp %s/dist/*.tar.gz %s/root/", unpackaged, m.root))
	m.run(t, append(blocksOf(t, read(t, unpackaged+"/docs/operations/first-server.md"), "Your first server", "shell"), saveKey, "push one")...)
	m.run(t, `before=$(settings | grep -v 'service$')`,
		blocks(t, "upgrading.md", "From an older release")[0],
		commands(t, "installing.md", "Switch to the package"), commands(t, "upgrading.md", "With the Debian package"), `
		test "$before" = "$(settings)"
		for unit in broker gateway; do test "$(readlink /proc/$(systemctl show -P MainPID queengate-$unit@1)/exe)" = /usr/bin/queengate; done
		test -z "$(find /etc/systemd/system -xtype l -name 'queengate*')"
		push two; messages one two`)
}
