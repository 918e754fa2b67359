package pgtest

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"
)

// Standby makes a copy of the running server that follows it.
func (s *Server) Standby(settings ...string) *Server {
	s.t.Helper()
	standby := newServer(s.t, settings)
	standby.run("pg_basebackup", "-D", standby.dir, "-h", s.Host, "-p", strconv.Itoa(s.Port), "-U", "postgres", "-X", "stream", "-R", "-c", "fast", "--no-sync")
	standby.Start()
	return standby
}

// Copy starts a base backup of the running server as a primary. It keeps the system id and the timeline, like a restored volume.
func (s *Server) Copy() *Server {
	s.t.Helper()
	restored := newServer(s.t, nil)
	restored.run("pg_basebackup", "-D", restored.dir, "-h", s.Host, "-p", strconv.Itoa(s.Port), "-U", "postgres", "-X", "stream", "-c", "fast", "--no-sync")
	restored.Start()
	return restored
}

// Promote makes a standby a primary, on the next timeline, and returns when it is one.
func (s *Server) Promote() {
	s.t.Helper()
	s.Exec("SELECT pg_promote(true, 30)")
}

// Rewind makes a server that has ended, and that the other one has replaced, a standby of that one: what it had beyond
// the fork is undone.
func (s *Server) Rewind(primary *Server) {
	s.t.Helper()
	s.Stop()
	primary.Exec("CHECKPOINT") // until the first one, the new timeline is not in the file that pg_rewind looks at
	s.run("pg_rewind", "-D", s.dir, "--no-sync", "-R", "--source-server", primary.DSN())
	s.Start()
}

// Synchronous makes the server confirm a commit only when its standbys have it.
func (s *Server) Synchronous() {
	s.t.Helper()
	s.Set("synchronous_standby_names", "*")
	s.await("SELECT (count(*) > 0)::text FROM pg_stat_replication WHERE sync_state = 'sync' AND state = 'streaming'")
}

// StallCommits makes commits wait for a standby that does not exist, until ResumeCommits.
func (s *Server) StallCommits() {
	s.t.Helper()
	s.Set("synchronous_standby_names", "nobody")
	s.Exec("CHECKPOINT") // the checkpointer is what puts the setting into effect
}

// ResumeCommits ends StallCommits.
func (s *Server) ResumeCommits() {
	s.t.Helper()
	s.Set("synchronous_standby_names", "")
}

// Detach cuts the link of a standby to its primary, and returns when nothing comes over it any more.
func (s *Server) Detach() {
	s.t.Helper()
	s.Set("primary_conninfo", "")
	s.AwaitDetached()
}

// AwaitReplay returns when the standby shows all that the primary has committed.
func (s *Server) AwaitReplay(primary *Server) {
	s.t.Helper()
	at := primary.ask("SELECT pg_current_wal_lsn()::text")
	s.await("SELECT (pg_last_wal_replay_lsn() >= '" + at + "')::text")
}

// AwaitDetached returns when the standby receives nothing any more.
func (s *Server) AwaitDetached() {
	s.t.Helper()
	s.await("SELECT (count(*) = 0)::text FROM pg_stat_wal_receiver")
}

// Upgrade replaces the server's cluster with pg_upgrade, as a major upgrade does. That changes the system identifier and begins
// timeline 1 again. The version and the address stay.
func (s *Server) Upgrade() {
	s.t.Helper()
	s.end(syscall.SIGINT)
	old := s.dir + ".old"
	s.check(os.Rename(s.dir, old))
	s.check(s.initdb("--data-checksums"))
	s.configure(common)
	programs := filepath.Dir(s.command("pg_upgrade").Path)
	s.run("pg_upgrade", "-b", programs, "-d", old, "-D", s.dir, "-U", "postgres", "-s", s.work, "--no-sync")
	s.Start()
}
