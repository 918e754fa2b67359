// Package enginetest gives each test of an application an empty cluster, on an embedded [engine.Engine].
//
//	var server enginetest.Server
//
//	func TestMain(m *testing.M) { defer server.Close(); m.Run() }
//
//	func TestOrders(t *testing.T) {
//		c := server.NewCluster(t)
//
// It needs the programs of PostgreSQL 15 or newer, or the address of a running one in QUEENGATE_POSTGRES_DSN. An engine has no
// gateway, and thus no schedules, keys or plan; see [Server.Config]. For a handler's unit test, use package clienttest.
package enginetest

import (
	"context"
	"sync"
	"testing"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/engine"
	"github.com/queengate/queengate/internal/temppg"
)

// Server holds the PostgreSQL that the tests of a package share. It starts on first use, and is safe for concurrent use.
type Server struct {
	// Config is the path of a file for `queenctl apply`, which is applied to each cluster without its members. That needs a
	// gateway, so the Server then runs the programs queengate and queenctl from PATH instead of engines.
	Config string

	once     sync.Once
	err      error    // of the start
	process  *process // only with Config
	postgres *temppg.Server
}

// NewCluster returns the client of a cluster that no other test uses. It is valid until the test ends.
func (s *Server) NewCluster(t testing.TB) *client.Client {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("enginetest: %v", err)
		}
	}
	ctx := context.Background()
	s.once.Do(func() { s.err = s.start(ctx) })
	check(s.err)
	if s.process != nil {
		c, err := s.process.newCluster()
		check(err)
		t.Cleanup(c.Close)
		return c
	}

	database, err := s.postgres.Create(ctx)
	check(err)
	t.Cleanup(func() { check(s.postgres.Drop(ctx, database)) })
	e, err := engine.Start(ctx, engine.Config{DSN: s.postgres.DSN(database), SkipMigrations: true})
	check(err)
	t.Cleanup(func() { check(e.Close()) })
	return e.Client()
}

func (s *Server) start(ctx context.Context) (err error) {
	if s.Config != "" {
		s.process, err = startProcess(s.Config)
		return err
	}
	s.postgres, err = temppg.Start(ctx)
	return err
}

// Close stops the server and deletes its data. Call it after the last test.
func (s *Server) Close() error {
	switch {
	case s.process != nil:
		return s.process.stop()
	case s.postgres != nil:
		return s.postgres.Close()
	}
	return nil
}
