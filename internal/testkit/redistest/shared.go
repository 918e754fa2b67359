package redistest

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/queengate/queengate/internal/testkit"
)

// URL returns the address of the Redis that the tests of this process share, each with key names of its own. The first call
// starts it, unless QUEENGATE_TEST_REDIS names an existing one.
func URL(t testing.TB) string {
	t.Helper()
	url, err := sharedURL()
	if err != nil {
		t.Fatal(err)
	}
	return url
}

// Options is URL as a client's options.
func Options(t testing.TB) *redis.Options {
	t.Helper()
	o, err := redis.ParseURL(URL(t))
	if err != nil {
		t.Fatal(err)
	}
	return o
}

var sharedURL = sync.OnceValues(func() (string, error) {
	if url := os.Getenv("QUEENGATE_TEST_REDIS"); url != "" {
		return url, nil
	}
	socket, err := newSocketPath()
	if err != nil {
		return "", err
	}
	server := exec.Command("redis-server", "--port", "0", "--unixsocket", socket, "--save", "", "--appendonly", "no")
	server.Dir = filepath.Dir(socket)
	return "unix://" + socket, testkit.StartDaemon(server, syscall.SIGKILL, func() error {
		conn, err := net.Dial("unix", socket)
		if err != nil {
			return err
		}
		return conn.Close()
	})
})

// newSocketPath checks that Redis is installed, and returns a path in a new folder.
func newSocketPath() (string, error) {
	if _, err := exec.LookPath("redis-server"); err != nil {
		return "", fmt.Errorf("%w: install Redis, or run `make test`", err)
	}
	dir, err := testkit.MakeScratchDir("redis")
	return filepath.Join(dir, "s"), err
}
