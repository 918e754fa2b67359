package lab

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Patroni is a cluster of three members with the shipped patroni.yml, and its etcd.
type Patroni struct {
	lab      *Lab
	shipped  string      // the text of patroni.yml
	members  []*Postgres // the process of each is Patroni, which runs the server
	apiPorts map[*Postgres]int
	etcd     service
	etcdPort int
	archive  string
}

// memberOverrides adapts the shipped file to one machine: loopback addresses, less memory, and neither TLS nor a watchdog.
// Patroni merges the files of a folder in the order of their names, and null removes a key.
const memberOverrides = `name: %[1]s
restapi: {listen: "127.0.0.1:%[2]d", connect_address: "127.0.0.1:%[2]d", certfile: null, keyfile: null, cafile: null, verify_client: null}
ctl: null
etcd3: {hosts: ["127.0.0.1:%[3]d"], protocol: http, cacert: null, cert: null, key: null}
watchdog: {mode: "off", device: /dev/null}
bootstrap: {dcs: {postgresql: {parameters: {shared_buffers: 128MB, wal_compression: "on"}}}} # conda-forge's PostgreSQL 15 lacks lz4
postgresql:
  listen: %[4]s
  connect_address: %[4]s
  data_dir: %[5]s
  pgpass: %[5]s.pgpass
  bin_dir: %[6]s
  basebackup: {checkpoint: fast}
  authentication:
    superuser: {username: ` + database + `, sslmode: disable, sslrootcert: null}
    replication: {sslmode: disable, sslrootcert: null}
    rewind: {sslmode: disable, sslrootcert: null}
  parameters: {ssl: "off", unix_socket_directories: ""}
  pg_hba: [host all all 127.0.0.1/32 trust, host replication all 127.0.0.1/32 trust]
`

func (l *Lab) startPatroni(ctx context.Context) error {
	root, err := Root(".")
	if err != nil {
		return err
	}
	shipped, err := os.ReadFile(filepath.Join(root, "deploy/patroni/patroni.yml"))
	if err != nil {
		return err
	}
	c := &Patroni{lab: l, shipped: string(shipped), apiPorts: map[*Postgres]int{}, archive: filepath.Join(l.dir, "archive")}
	l.Patroni = c
	for _, name := range []string{"pg1", "pg2", "pg3"} {
		m, err := l.newPostgres(name)
		if err != nil {
			return err
		}
		if c.apiPorts[m], err = freePort(); err != nil {
			return err
		}
		c.members = append(c.members, m)
	}
	l.Primary = c.members[0]
	if err := errors.Join(mkdirFor(l.Primary.account, c.archive), c.startEtcd(ctx)); err != nil {
		return err
	}
	return c.startLeaderFirst(ctx)
}

func (c *Patroni) startEtcd(ctx context.Context) error {
	peerPort, err := freePort()
	if err != nil {
		return err
	}
	if c.etcdPort, err = freePort(); err != nil {
		return err
	}
	clients, peers := fmt.Sprint("http://127.0.0.1:", c.etcdPort), fmt.Sprint("http://127.0.0.1:", peerPort)
	p, err := c.lab.start("etcd", exec.Command("etcd", "--data-dir", filepath.Join(c.lab.dir, "etcd"),
		"--listen-client-urls", clients, "--advertise-client-urls", clients,
		"--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers, "--initial-cluster", "default="+peers))
	if err != nil {
		return err
	}
	c.etcd.now.Store(p)
	return c.etcd.await(ctx, "etcd", clients+"/health")
}

// startLeaderFirst starts a cluster whose standbys have no data yet.
func (c *Patroni) startLeaderFirst(ctx context.Context) error {
	if err := c.launch(c.lab.Current()); err != nil {
		return err
	}
	if _, err := c.awaitRole(ctx, "primary"); err != nil {
		return err
	}
	if err := c.launch(c.standbys()...); err != nil {
		return err
	}
	return c.awaitWritable(ctx)
}

func (c *Patroni) standbys() []*Postgres {
	return slices.DeleteFunc(slices.Clone(c.members), func(m *Postgres) bool { return m == c.lab.Current() })
}

func (c *Patroni) launch(members ...*Postgres) error {
	for _, m := range members {
		shipped := strings.ReplaceAll(c.shipped, "/var/lib/pgarchive", c.archive)
		overrides := fmt.Sprintf(memberOverrides, m.Name, c.apiPorts[m], c.etcdPort, m.addr(), m.data, c.lab.pgbin)
		if err := errors.Join(m.write("../1-shipped.yml", shipped), m.write("../2-overrides.yml", overrides)); err != nil {
			return err
		}
		cmd := m.asAccount(exec.Command("patroni", m.home()))
		cmd.SysProcAttr.Pdeathsig = syscall.SIGTERM // a killed Patroni would leave its server running
		p, err := c.lab.start(m.Name, cmd)
		if err != nil {
			return err
		}
		m.now.Store(p)
	}
	return nil
}

// awaitRole returns the member that passes one of Patroni's health checks.
func (c *Patroni) awaitRole(ctx context.Context, role string) (member *Postgres, _ error) {
	err := poll(ctx, "a Patroni member with the role "+role, func() bool {
		for _, member = range c.members {
			if status, _ := get(ctx, fmt.Sprintf("http://127.0.0.1:%d/%s", c.apiPorts[member], role)); status == http.StatusOK {
				return true
			}
		}
		return false
	})
	return member, err
}

// awaitWritable waits for a primary with a synchronous standby, without which no commit completes.
func (c *Patroni) awaitWritable(ctx context.Context) error {
	primary, err := c.awaitRole(ctx, "primary")
	if err != nil {
		return err
	}
	c.lab.successor = primary
	return primary.awaitTrue(ctx, "postgres", "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync' AND state = 'streaming')")
}

func (c *Patroni) patronictl(ctx context.Context, input string, args ...string) error {
	m := c.members[0]
	cmd := m.asAccount(exec.CommandContext(ctx, "patronictl", append([]string{"-c", m.home()}, args...)...))
	cmd.Stdin = strings.NewReader(input)
	return m.complete(cmd)
}

// Switchover makes the synchronous standby the primary, and returns when it can commit.
func (c *Patroni) Switchover(ctx context.Context) error {
	candidate, err := c.awaitRole(ctx, "sync")
	if err != nil {
		return err
	}
	if err := c.patronictl(ctx, "", "switchover", "--force", "--candidate", candidate.Name); err != nil {
		return err
	}
	if err := candidate.awaitTrue(ctx, "postgres", "SELECT NOT pg_is_in_recovery()"); err != nil { // patronictl exits with 0 after a refusal too
		return err
	}
	return c.awaitWritable(ctx)
}

// Restart stops all members cleanly, starts them again, and returns when one can commit.
func (c *Patroni) Restart(ctx context.Context) error {
	if err := stopMembers(c.members...); err != nil {
		return err
	}
	if err := c.launch(c.members...); err != nil {
		return err
	}
	return c.awaitWritable(ctx)
}

// Upgrade follows the manual's steps for a major version of PostgreSQL, and returns when the primary can commit.
func (c *Patroni) Upgrade(ctx context.Context) error {
	leader := c.lab.Current()
	if err := errors.Join(stopMembers(c.standbys()...), stopMembers(leader)); err != nil {
		return err
	}
	if err := errors.Join(os.Rename(c.archive, c.archive+".old"), mkdirFor(leader.account, c.archive)); err != nil {
		return err
	}
	if err := leader.upgradeData(ctx, "--data-checksums"); err != nil {
		return err
	}
	const dynamic = "patroni.dynamic.json"
	if err := os.Link(filepath.Join(leader.data+".old", dynamic), filepath.Join(leader.data, dynamic)); err != nil {
		return err
	}
	if err := c.patronictl(ctx, "queengate\nYes I am aware\n"+leader.Name+"\n", "remove", "queengate"); err != nil {
		return err
	}
	for _, m := range c.standbys() {
		if err := os.RemoveAll(m.data); err != nil {
			return err
		}
	}
	if err := c.startLeaderFirst(ctx); err != nil {
		return err
	}
	return leader.analyze(ctx)
}

// AwaitArchived fails unless the primary archives its current WAL segment.
func (c *Patroni) AwaitArchived(ctx context.Context) error {
	segment, err := c.lab.Current().Query(ctx, "SELECT pg_walfile_name(pg_switch_wal())")
	if err != nil {
		return err
	}
	return poll(ctx, "the archiving of "+segment, func() bool {
		_, err := os.Stat(filepath.Join(c.lab.Current().data, "pg_wal/archive_status", segment+".done"))
		return err == nil
	})
}

// stopMembers stops members at the same time.
func stopMembers(members ...*Postgres) (err error) {
	results := make(chan error)
	for _, m := range members {
		go func() { results <- m.stop(syscall.SIGTERM, time.Minute) }()
	}
	for range members {
		err = errors.Join(err, <-results)
	}
	return err
}

func (c *Patroni) down() error {
	err := stopMembers(c.members...)
	for _, m := range c.members {
		_ = m.run(context.Background(), "pg_ctl", "stop", "-D", m.data, "-m", "immediate") // it fails unless Patroni left the server running
	}
	return errors.Join(err, c.etcd.stop(syscall.SIGKILL, 5*time.Second))
}
