package pgtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit"
)

// Server is a PostgreSQL of one test, for what the shared one cannot be: reconfigured, stopped, promoted, or spoken to
// over TLS. It listens on a Unix socket and on a port of 127.0.0.1, trusts everybody, and ends with the test. It belongs
// to one goroutine.
type Server struct {
	Host string // folder of the socket
	Port int

	*cluster
	t        testing.TB
	settings []string
	proc     *exec.Cmd
	ended    chan error
	log      bytes.Buffer
}

// NewServer creates a cluster and starts it with the settings, each name=value. files are put into the cluster's folder
// first, readable by the server only.
func NewServer(t testing.TB, files map[string]string, settings ...string) *Server {
	t.Helper()
	s := newServer(t, settings)
	s.initialize()
	s.configure(common)
	for name, text := range files {
		path := filepath.Join(s.dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		s.check(s.chown(path))
	}
	s.Start()
	return s
}

// copiedBy holds the tests that have a copy of the cached cluster. Copies share a system identifier, so a test's other servers need initdb.
var copiedBy sync.Map

func (s *Server) initialize() {
	s.t.Helper()
	initdb := func() error { return s.initdb("--data-checksums") } // Rewind needs them
	if _, second := copiedBy.LoadOrStore(s.t, true); second {
		s.check(initdb())
	} else {
		s.check(s.fromCache("empty", "", initdb))
	}
}

// common are the settings of all servers. They stand in the cluster's own file, since pg_rewind starts the server by
// itself; it also needs the log from before the fork.
const common = "fsync = off\nwal_keep_size = 128MB\n"

// configure adds lines to the settings of the cluster.
func (s *Server) configure(lines string) {
	s.t.Helper()
	f, err := os.OpenFile(filepath.Join(s.dir, "postgresql.conf"), os.O_APPEND|os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteString(lines)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

func newServer(t testing.TB, settings []string) *Server {
	t.Helper()
	c, err := newCluster()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(c.work); err != nil {
			t.Error(err)
		}
	})
	return &Server{Host: c.work, Port: testkit.FreePort(t), cluster: c, t: t, settings: settings}
}

// Exec runs a statement in the database postgres.
func (s *Server) Exec(sql string) {
	s.t.Helper()
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, s.DSN())
	if err != nil {
		s.t.Fatalf("%v\n%s", err, s.log.Bytes())
	}
	defer conn.Close(ctx)
	if _, err := conn.Exec(ctx, sql); err != nil {
		s.t.Fatalf("%s: %v", sql, err)
	}
}

// DSN is the address of the database postgres over the Unix socket.
func (s *Server) DSN() string {
	return fmt.Sprintf("host=%s port=%d user=postgres dbname=postgres", s.Host, s.Port)
}

// Start starts a stopped server and returns when it answers.
func (s *Server) Start() {
	s.t.Helper()
	args := []string{"-D", s.dir, "-k", s.Host, "-p", strconv.Itoa(s.Port), "-c", "listen_addresses=127.0.0.1"}
	for _, kv := range s.settings {
		args = append(args, "-c", kv)
	}
	s.proc = s.command("postgres", args...)
	s.proc.Stdout, s.proc.Stderr = &s.log, &s.log
	if err := s.proc.Start(); err != nil {
		s.t.Fatal(err)
	}
	ended := make(chan error, 1)
	proc := s.proc
	go func() { ended <- proc.Wait() }()
	s.ended = ended
	s.t.Cleanup(s.Stop)

	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		conn, err := pgx.Connect(ctx, s.DSN())
		if err == nil {
			if err := conn.Close(ctx); err != nil {
				s.t.Fatal(err)
			}
			return
		}
		select {
		case <-tick.C: // no event says when a server takes connections
		case err := <-ended:
			s.proc = nil
			s.t.Fatalf("PostgreSQL ended: %v\n%s", err, s.log.Bytes())
		case <-ctx.Done():
			s.t.Fatalf("PostgreSQL does not answer: %v", err)
		}
	}
}

// Stop ends the server at once: nothing is sent to a standby any more. It does nothing when the server does not run.
func (s *Server) Stop() { s.end(syscall.SIGQUIT) }

// Kill is Stop without a chance to say good-bye to anybody: kill -9 of all its processes, as when the machine is lost.
func (s *Server) Kill() {
	s.t.Helper()
	if s.proc == nil {
		return
	}
	children := s.children()
	s.end(syscall.SIGKILL)
	for _, pid := range children {
		// One that has ended by itself is not there any more.
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for _, pid := range children {
		for syscall.Kill(pid, 0) == nil {
			<-tick.C // they are nobody's children now, so nobody is told
		}
	}
}

// Freeze stops all processes of the server without ending them, until Thaw: it keeps its sockets and says nothing.
func (s *Server) Freeze() {
	s.t.Helper()
	s.signal(syscall.SIGSTOP)
	s.t.Cleanup(func() {
		if s.proc != nil {
			s.Thaw() // a frozen server does not stop
		}
	})
}

// Thaw lets a frozen server go on.
func (s *Server) Thaw() { s.signal(syscall.SIGCONT) }

func (s *Server) signal(sig syscall.Signal) {
	s.t.Helper()
	send := func(pid int) {
		if err := syscall.Kill(pid, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
			s.t.Fatal(err)
		}
	}
	// The parent gets the signal before its children are listed, or it could start one that is missed.
	send(s.proc.Process.Pid)
	for _, pid := range s.children() {
		send(pid)
	}
}

// children are the process ids below the server's.
func (s *Server) children() (all []int) {
	s.t.Helper()
	pid := s.proc.Process.Pid
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	if err != nil {
		s.t.Fatal(err)
	}
	for _, field := range strings.Fields(string(text)) {
		child, err := strconv.Atoi(field)
		if err != nil {
			s.t.Fatal(err)
		}
		all = append(all, child)
	}
	return all
}

func (s *Server) end(how syscall.Signal) {
	if s.proc == nil {
		return
	}
	if err := s.proc.Process.Signal(how); err != nil && !errors.Is(err, os.ErrProcessDone) {
		s.t.Errorf("end PostgreSQL: %v", err)
	}
	<-s.ended // neither signal is refused
	s.proc = nil
}

// Set changes a setting of the running server, and returns when its sessions go by it.
func (s *Server) Set(name, value string) {
	s.t.Helper()
	s.Exec(fmt.Sprintf("ALTER SYSTEM SET %s = '%s'", name, value))
	s.Exec("SELECT pg_reload_conf()")
	s.await(fmt.Sprintf("SELECT (current_setting('%s') = '%s')::text", name, value))
}

// Ask runs a query in the database postgres that answers with one text.
func (s *Server) Ask(sql string) string {
	s.t.Helper()
	return s.ask(sql)
}

func (s *Server) run(program string, args ...string) {
	s.t.Helper()
	s.check(run(s.command(program, args...)))
}

func (s *Server) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *Server) await(condition string) {
	s.t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for range 3000 {
		if s.ask(condition) == "true" {
			return
		}
		<-tick.C // PostgreSQL tells nobody
	}
	s.t.Fatalf("%s does not become true", condition)
}

func (s *Server) ask(sql string) (answer string) {
	s.t.Helper()
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, s.DSN())
	if err != nil {
		s.t.Fatalf("%v\n%s", err, s.log.Bytes())
	}
	defer conn.Close(ctx)
	if err := conn.QueryRow(ctx, sql).Scan(&answer); err != nil {
		s.t.Fatalf("%s: %v", sql, err)
	}
	return answer
}
