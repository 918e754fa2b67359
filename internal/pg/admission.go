package pg

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Admission describes the incarnation that Config.Admit is checking.
type Admission struct {
	Database string // differs for a restored dump, but not for a standby or a base backup
	Timeline uint32
	Started  string
	Witness  Witness // from the incarnation that the pool used before; zero if there is none
}

const admissionKey = "queengate.admission"

// AdmissionOf is for the connection that Config.Admit receives.
func AdmissionOf(c *pgconn.PgConn) Admission {
	a, _ := c.CustomData()[admissionKey].(Admission)
	return a
}

// admissionTimeout replaces connect_timeout for Config.Admit. On a busy server every session could otherwise start the admission
// again and run out of time. The session that completes a slow one still fails, but the next needs none.
const admissionTimeout = 15 * time.Second

func (f *fence) admitWithinLimit(connecting context.Context, c *pgconn.PgConn) error {
	if err := connecting.Err(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(connecting), admissionTimeout)
	defer cancel()
	defer context.AfterFunc(connecting, func() {
		if errors.Is(connecting.Err(), context.Canceled) {
			cancel()
		}
	})()
	return f.admit(ctx, c)
}

// Witness is a committed segment. If the next incarnation lacks it, commits were lost.
type Witness struct {
	Partition, Base int64
	At              time.Time
}

// newestWitness keeps one witness of the current incarnation. A database loses its newest commits first.
type newestWitness struct {
	mu          sync.Mutex
	incarnation Incarnation
	w           Witness
}

// NoteWitness reports a segment that conn has committed or read.
func NoteWitness(conn *pgx.Conn, w Witness) {
	s := sessionOf(conn.PgConn())
	if s == nil || s.conn == nil {
		return
	}
	n := &s.conn.fence.witness
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.incarnation == s.incarnation && w.At.After(n.w.At) {
		n.w = w
	}
}

// Witness returns the newest segment that the pool has seen in the current incarnation, or the zero value.
func (w *Watch) Witness() Witness { return w.fence.witness.get() }

func (n *newestWitness) get() Witness {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.w
}

func (n *newestWitness) reset(incarnation Incarnation) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.incarnation, n.w = incarnation, Witness{}
}
