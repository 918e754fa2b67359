//go:build long

package mail

import (
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

// postfixServices has no queue manager and no delivery agent, so accepted email stays in the folder incoming.
const postfixServices = ` inet n - n - - smtpd
cleanup unix n - n - 0 cleanup
rewrite unix - - n - - trivial-rewrite
anvil unix - - n - 1 anvil
proxymap unix - - n - - proxymap
postlog unix-dgram n - n - 1 postlogd
`

const postfixSettings = `compatibility_level = 3.6
queue_directory = DIR/queue
data_directory = DIR/data
maillog_file = DIR/log
maillog_file_prefixes = DIR
myhostname = mail.example
mydestination =
alias_maps =
inet_interfaces = 127.0.0.1
inet_protocols = ipv4
mynetworks = 127.0.0.1/32
smtpd_peername_lookup = no
smtpd_client_event_limit_exceptions =
in_flow_delay = 0
`

// postfix is a private instance on loopback. Postfix starts only as root.
type postfix struct {
	*mailServer
	dir, addr string
}

func newPostfix(t *testing.T, settings ...string) *postfix {
	return startPostfix(newMailServer(t), settings...)
}

func startPostfix(s *mailServer, settings ...string) *postfix {
	dir, err := testkit.MakeScratchDir("postfix")
	s.must(err)
	p := &postfix{s, dir, testkit.FreeAddr(s.t)}
	config := filepath.Join(dir, "config")
	s.must(os.Mkdir(config, 0o755))
	s.must(os.Mkdir(filepath.Join(dir, "queue"), 0o755))
	s.must(os.WriteFile(filepath.Join(config, "master.cf"), []byte(p.addr+postfixServices), 0o644))
	s.must(os.WriteFile(filepath.Join(config, "main.cf"), []byte(strings.ReplaceAll(postfixSettings, "DIR", dir)+strings.Join(settings, "\n")+"\n"), 0o644))
	p.command("postfix", "-c", config, "post-install", "create-missing")
	master := exec.Command(filepath.Join(p.command("postconf", "-c", config, "-h", "daemon_directory"), "master"), "-c", config)
	master.Dir = dir
	s.must(testkit.StartDaemon(master, syscall.SIGTERM, func() error {
		conn, err := net.Dial("tcp", p.addr)
		if err != nil {
			return err
		}
		return conn.Close()
	}))
	return p
}

func (p *postfix) command(name string, args ...string) string {
	out, err := exec.Command("/usr/sbin/"+name, args...).CombinedOutput()
	if err != nil {
		p.t.Fatalf("%s: %v; this test needs root and scripts/need.sh postfix\n%s", name, err, out)
	}
	return strings.TrimSpace(string(out))
}

var toHeader = regexp.MustCompile(`To: <(\w+)@`)

// recipients returns the names in the accepted emails, oldest first. Call it while nothing is being sent.
func (p *postfix) recipients() (names []string) {
	incoming := filepath.Join(p.dir, "queue", "incoming")
	entries, err := os.ReadDir(incoming)
	p.must(err)
	var files []fs.FileInfo
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && info.Mode().Perm() == 0o700 { // the mode of a complete file
			files = append(files, info)
		}
	}
	slices.SortFunc(files, func(a, b fs.FileInfo) int { return a.ModTime().Compare(b.ModTime()) })
	for _, file := range files {
		content, err := os.ReadFile(filepath.Join(incoming, file.Name()))
		p.must(err)
		names = append(names, string(toHeader.FindSubmatch(content)[1]))
	}
	return names
}

// attempt makes a sender try this server once, without waiting for a retry.
func (p *postfix) attempt(sender *Sender, want result) {
	p.t.Helper()
	p.skipWaits()
	sender.opts.Server.Addr = p.addr
	if claimed, err := sender.Step(p.t.Context()); !claimed || resultOf(err) != want {
		p.t.Fatalf("got %v and %v, want an attempt that is %s", claimed, err, want)
	}
}

func (p *postfix) awaitEmptyQueues(within time.Duration) {
	p.t.Helper()
	for deadline := time.Now().Add(within); !p.holds(queuesEmpty); time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			p.t.Fatalf("email is still queued after %v", within)
		}
	}
}

func TestPostfixThatConfirmsSlowlyGetsOneCopy(t *testing.T) {
	t.Parallel()
	for _, delay := range []time.Duration{9 * time.Second, leaseTime + 10*time.Second} {
		t.Run(delay.String(), func(t *testing.T) {
			p := newPostfix(t, fmt.Sprint("smtpd_end_of_data_restrictions = sleep ", delay.Seconds()))
			p.notify(1)
			p.signUp("new@example.com")
			p.run(p.gateway(p.addr))
			p.run(p.gateway(p.addr))
			p.awaitEmptyQueues(delay + testkit.Patience)
			wantRows(t, slices.Sorted(slices.Values(p.recipients())), "new", "owner1")
			log, err := os.ReadFile(filepath.Join(p.dir, "log"))
			if begun := strings.Count(string(log), ": client="); err != nil || begun != 2 {
				t.Errorf("%d emails were begun, want 2: %v\n%s", begun, err, log)
			}
		})
	}
}

func TestPostfixFailuresAreToldApartAndLogged(t *testing.T) {
	p := newPostfix(t, "smtpd_relay_restrictions = reject_unauth_destination")
	p.notify(1)
	sender := p.gateway(p.addr)
	log := logOf(sender)
	for range 12 {
		p.attempt(sender, failed)
	}
	if !p.holds("SELECT due_at <= now() + '15 minutes' FROM queengate.mailboxes") || p.attempts(sender, failed) != 12 {
		t.Error("want the runbook's retry within 15 minutes, and 12 failures for the alert")
	}
	startPostfix(p.mailServer, "smtpd_sender_restrictions = reject").attempt(sender, failed)
	startPostfix(p.mailServer, "relay_domains = example.com", "relay_recipient_maps = inline:{ann@example.com=x}").attempt(sender, refused)
	startPostfix(p.mailServer).attempt(sender, delivered)
	for _, cause := range []string{"Relay access denied", "Sender address rejected", "User unknown"} {
		if strings.Count(log.String(), cause) != 1 {
			t.Errorf("want %q once in:\n%s", cause, log)
		}
	}
}

func TestPostfixThatDefersLinksLocksNobodyOut(t *testing.T) {
	p := newPostfix(t, "smtpd_recipient_restrictions = defer")
	sender := p.gateway(p.addr)
	for range 3 {
		p.signUp("new@example.com")
		p.forgot("vic@example.com")
		p.attempt(sender, failed)
		p.attempt(sender, failed)
	}
	recovered := startPostfix(p.mailServer)
	p.run(p.gateway(recovered.addr))
	p.await(queuesEmpty)
	wantRows(t, slices.Sorted(slices.Values(recovered.recipients())), "new", "vic")
	wantRows(t, p.query("SELECT failures::text FROM queengate.login_attempts"), "1", "1")
}

func TestPostfixWithARateLimitGetsEverythingAndLinksFirst(t *testing.T) {
	const owners, perMinute = 150, 30
	p := newPostfix(t, fmt.Sprint("smtpd_client_message_rate_limit = ", perMinute))
	p.notify(owners)
	began, sender := time.Now(), p.run(p.gateway(p.addr))
	p.await("EXISTS (SELECT FROM queengate.mailboxes WHERE failures > 0)")
	p.signUp("new@example.com")
	p.forgot("vic@example.com")
	before := p.attempts(sender, delivered)
	p.awaitEmptyQueues(12 * time.Minute)

	names, failures := p.recipients(), p.attempts(sender, failed)
	lastLink := max(slices.Index(names, "new"), slices.Index(names, "vic")) + 1
	t.Logf("%d emails and %d failed attempts in %v; the links were among the next %d", len(names), failures, time.Since(began).Round(time.Second), lastLink-before)
	if len(names) != owners+2 || failures > owners/2 || lastLink > before+perMinute {
		t.Errorf("want each email once, few failures, and the links as soon as the server accepts any: %v", names)
	}
}
