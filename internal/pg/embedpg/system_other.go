//go:build !linux

package embedpg

import (
	"context"
	"fmt"
	"syscall"
)

const recoverySync = "fsync"

// stopWithParent does nothing: only Linux can tie a child's life to its parent's.
func stopWithParent(*syscall.SysProcAttr) {}

// syncCluster writes a new cluster to disk.
func (s *Server) syncCluster(ctx context.Context, path string) error {
	if out, err := s.account.command(ctx, s.bins.path("initdb"), "--sync-only", "--pgdata="+path).CombinedOutput(); err != nil {
		return fmt.Errorf("initdb --sync-only: %w\n%s", err, tail(out))
	}
	return nil
}

// endOrphans leaves the pid file to PostgreSQL, which refuses to start beside a running server and names its process.
// Without /proc we cannot prove that a process id still belongs to this cluster.
func (s *Server) endOrphans() error { return nil }
