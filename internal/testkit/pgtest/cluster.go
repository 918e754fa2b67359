package pgtest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"

	"github.com/queengate/queengate/internal/pg/embedpg"
	"github.com/queengate/queengate/internal/testkit"
)

// cluster is the files of one PostgreSQL server, and runs PostgreSQL's programs on them.
type cluster struct {
	work  string // holds the socket and dir
	dir   string // the data directory
	bins  embedpg.Binaries
	owner *syscall.Credential // nil for the current user
}

var findBinaries = sync.OnceValues(func() (embedpg.Binaries, error) { return embedpg.Find(0) })

// newCluster creates only the folder work, which the caller must remove.
func newCluster() (c *cluster, err error) {
	c = &cluster{}
	if c.bins, err = findBinaries(); err != nil {
		return nil, err
	}
	if os.Geteuid() == 0 {
		if c.owner, err = unprivilegedUser(); err != nil {
			return nil, err
		}
	}
	if c.work, err = testkit.MakeScratchDir("pg"); err != nil {
		return nil, err
	}
	c.dir = filepath.Join(c.work, "data")
	// The server trusts everybody who can reach its socket.
	return c, errors.Join(os.Chmod(c.work, 0o700), c.chown(c.work))
}

func unprivilegedUser() (*syscall.Credential, error) {
	for _, name := range []string{"postgres", "nobody"} {
		if u, err := user.Lookup(name); err == nil {
			uid, uidErr := strconv.Atoi(u.Uid)
			gid, gidErr := strconv.Atoi(u.Gid)
			return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, errors.Join(uidErr, gidErr)
		}
	}
	return nil, errors.New("PostgreSQL does not run as root, and there is neither a user postgres nor nobody")
}

func (c *cluster) chown(path string) error {
	if c.owner == nil {
		return nil
	}
	return os.Chown(path, int(c.owner.Uid), int(c.owner.Gid))
}

func (c *cluster) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(c.bins.Dir, program), args...)
	cmd.Dir = c.work
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C", "TZ=UTC"}
	cmd.SysProcAttr = testkit.StopWithParent(syscall.SIGQUIT)
	cmd.SysProcAttr.Credential = c.owner
	return cmd
}

func (c *cluster) initdb(flags ...string) error {
	return run(c.command("initdb", append(flags, "-D", c.dir, "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync", "--no-instructions")...))
}

// fromCache copies the data directory from the cache. If it is not there, create makes it, and the result is cached.
func (c *cluster) fromCache(kind, key string, create func() error) error {
	return testkit.WithCache("postgres-"+kind, fmt.Sprint(key, c.bins, c.owner), func(cache string) error {
		complete, partial := filepath.Join(cache, "data"), filepath.Join(cache, "partial")
		if _, err := os.Stat(complete); err == nil {
			return run(exec.Command("cp", "-Rp", complete, c.dir))
		}
		if err := errors.Join(os.RemoveAll(partial), create()); err != nil {
			return err
		}
		if err := run(exec.Command("cp", "-Rp", c.dir, partial)); err != nil {
			return err
		}
		return os.Rename(partial, complete)
	})
}

func run(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return nil
}
