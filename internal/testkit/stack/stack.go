// Package stack starts real Queengate servers for tests: one `queengate up`, or a fleet of gateways and brokers.
package stack

import (
	"bytes"
	"cmp"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/migrations"
)

// NoAuthThrottle keeps the response to an invalid key at 401. All tests come from one address, and many poll with a key that is
// not valid yet.
const NoAuthThrottle = "QUEENGATE_GATEWAY_MAX_AUTH_FAILURES=0"

// NoDrainDelay makes a gateway stop at once. The gateways of a stack have it.
const NoDrainDelay = "QUEENGATE_GATEWAY_DRAIN_DELAY=0s"

// Options describes a stack. The zero value is `queengate up` with default settings, on a clone of a migrated database.
type Options struct {
	Env        []string // settings of every process
	Binary     string   // another program than this checkout's, such as a release
	Dir        string   // the data folder; default: a new one
	DSN        string   // the database of the first cell
	ControlDSN string   // the control database; default: DSN
	Redis      bool     // gateways share their limits through a Redis of the test's own

	// These apply to `up`.
	Args            []string
	PrivatePostgres bool // it runs its own PostgreSQL in Dir, which triples the cost of the first start

	// A number of Gateways replaces `up` by a fleet. Cells, and the Brokers of each, default to one.
	Gateways, Cells, Brokers int
}

// Stack is the servers of one installation.
type Stack struct {
	Options // with the defaults filled in

	Up                *Server // nil in a fleet
	Gateways, Brokers []*Server
	Cells             []Cell // of a fleet
	Redis             *redistest.Server
}

// Start returns a running stack, which is stopped when the test ends.
func Start(t testing.TB, o Options) *Stack {
	t.Helper()
	s := New(t, o)
	s.Start(t)
	return s
}

// New prepares the databases and settings of a stack, but starts none of its servers. It first waits for a core.
func New(t testing.TB, o Options) *Stack {
	t.Helper()
	ReserveCore(t)
	s := &Stack{Options: o}
	if s.Binary == "" {
		s.Binary = Binary(t)
	}
	if s.Dir == "" {
		s.Dir = testkit.ScratchDir(t)
	}
	if s.DSN == "" && !o.PrivatePostgres {
		s.DSN = pgtest.DSN(t, migrations.Broker, migrations.Gateway)
	}
	if o.Redis {
		// On a busy machine Redis misses the default timeout of 25 ms, and gateways would enter degraded mode.
		s.Redis = redistest.New(t)
		s.Env = append([]string{"QUEENGATE_REDIS_URL=unix://" + s.Redis.Options().Addr, "QUEENGATE_REDIS_BUDGET=1s"}, s.Env...)
	}
	if o.Gateways > 0 {
		s.prepareFleet(t)
	} else {
		s.prepareUp()
		// The port is reserved, because up refuses to restart if another program listens on its broker's previous one.
		s.Up.Args = append([]string{"--broker", testkit.FreeAddr(t)}, s.Up.Args...)
	}
	return s
}

func (s *Stack) prepareUp() {
	s.Up = &Server{Command: "up", Binary: s.Binary, Dir: s.Dir, Args: s.Args, Env: s.Env}
	if s.DSN != "" {
		s.Up.Args = append([]string{"--postgres", s.DSN}, s.Args...)
	}
	if s.ControlDSN != "" {
		s.Up.Env = s.settings()
	}
}

// Start starts all servers of a new or stopped stack.
func (s *Stack) Start(t testing.TB) {
	t.Helper()
	if s.Up != nil {
		StartServers(t, s.Up)
	} else {
		s.startFleet(t)
	}
}

// CellKey returns the file of the key with which gateways sign their requests to brokers.
func (s *Stack) CellKey() string { return filepath.Join(s.Dir, "keys", "cell.key") }

// settings returns the environment of a process that uses the control database.
func (s *Stack) settings(more ...string) []string {
	control := cmp.Or(s.ControlDSN, s.DSN)
	if control == "" {
		control = s.Up.Credentials.PostgresDSN
	}
	return slices.Concat([]string{"QUEENGATE_POSTGRES_CONTROL_DSN=" + control}, more, s.Env)
}

// Command returns a queengate command with the stack's databases and settings.
func (s *Stack) Command(args ...string) *exec.Cmd {
	cmd := exec.Command(s.Binary, args...)
	cmd.Env = append(launch.Environ(), s.settings("QUEENGATE_POSTGRES_DSN="+s.DSN)...)
	return cmd
}

// Run runs a Command that must succeed, and returns its standard output.
func (s *Stack) Run(t testing.TB, args ...string) []byte {
	t.Helper()
	cmd := s.Command(args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("queengate %s: %v\n%s", args[0], err, &stderr)
	}
	return out
}

// NewGateway returns a further gateway, which is not started yet.
func (s *Stack) NewGateway(t testing.TB) *Server {
	t.Helper()
	ReserveCore(t)
	g := &Server{Command: "gateway", Binary: s.Binary, Addr: testkit.FreeAddr(t), Ops: testkit.FreeAddr(t), Dir: testkit.ScratchDir(t)}
	g.Args = []string{"--http", g.Addr, "--https", "off", "--data", g.Dir}
	g.Env = s.settings("QUEENGATE_GATEWAY_CELL_KEY_FILE="+s.CellKey(), NoDrainDelay)
	return g
}

// NewBroker returns a further broker that trusts the stack's gateways. It is not started yet, and no cell lists it. Its settings
// are env, not the stack's.
func (s *Stack) NewBroker(t testing.TB, cell, dsn string, env ...string) *Server {
	t.Helper()
	ReserveCore(t)
	trust, err := launch.CellSettings(s.Dir, cell)
	if err != nil {
		t.Fatal(err)
	}
	b := &Server{Command: "broker", Binary: s.Binary, Addr: testkit.FreeAddr(t), Ops: testkit.FreeAddr(t)}
	b.Args = []string{"--broker", b.Addr}
	b.Env = slices.Concat(trust, []string{"QUEENGATE_POSTGRES_DSN=" + dsn, "QUEENGATE_POSTGRES_BROKER_POOL=8"}, env)
	return b
}
