package pgtest

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Statements records what PostgreSQL executes for a pool. It is safe for concurrent use.
type Statements struct {
	mu         sync.Mutex
	top, inner []string
}

// Record returns a second pool on the database of pool, whose statements the server reports through auto_explain.
func Record(t testing.TB, pool *pgxpool.Pool) (*pgxpool.Pool, *Statements) {
	t.Helper()
	s, cfg := new(Statements), pool.Config()
	cfg.ConnConfig.RuntimeParams["options"] = "-c session_preload_libraries=auto_explain -c auto_explain.log_min_duration=0 " +
		"-c auto_explain.log_nested_statements=on -c auto_explain.log_level=info"
	cfg.ConnConfig.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if _, text, ok := strings.Cut(n.Message, "Query Text: "); ok && n.Where == "" {
			s.top = append(s.top, text)
		} else if ok {
			s.inner = append(s.inner, text)
		}
	}
	recorded, err := pgxpool.NewWithConfig(context.Background(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(recorded.Close)
	return recorded, s
}

// Take returns the statements since the last call, each with its plan: those that clients sent, and those that ran inside routines.
func (s *Statements) Take() (top, inner []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	top, inner, s.top, s.inner = s.top, s.inner, nil, nil
	return top, inner
}
