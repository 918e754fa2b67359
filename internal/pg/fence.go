package pg

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/protocol/dbfault"
)

// fence validates the sessions of one pool. It accepts only primaries, and never one that a later primary has replaced, so a
// broker that has seen a failover cannot write to the old primary again, whatever the address or a load balancer says. It
// also closes open sessions to the old primary, which could otherwise wait forever if that server hangs.
//
// It does not stop the old primary: brokers that have not seen the new one still write to it. The failover tool must do that
// (docs/operations/postgresql-ha.md).
type fence struct {
	settings     string // SQL that sets up a session
	admit        func(context.Context, *pgconn.PgConn) error
	timelines    timelineFile
	log          *slog.Logger
	poolers      poolers
	lastReceived atomic.Int64 // stamp of the last byte received on any connection
	warned       sync.Map     // messages of warnOnce
	nextLoginLog atomic.Int64 // stamp from which a refused login is logged again

	mustWrite  bool         // read-only sessions are refused
	readOnlyAt atomic.Int64 // stamp of when an open session last found the database read-only

	refusal atomic.Pointer[refusal] // nil once a session has been accepted
	disk    diskMonitor
	standby standbyMonitor
	witness newestWitness

	admission sync.Mutex // held while Admit checks a new incarnation

	mu           sync.Mutex // guards below
	incarnations map[identity]Incarnation
	admitted     map[admitted]bool
	newest       map[string]uint32 // the highest timeline seen, by system
	unsaved      bool              // newest has not been saved to the file yet
	links        map[*session]link
}

// link lets the fence close a session's connection while another goroutine uses the session.
type link struct {
	conn net.Conn
	done <-chan struct{} // closed when the session has ended
}

func newFence(c *Config) (*fence, error) {
	f := &fence{
		admit: c.Admit, timelines: timelineFile(c.TimelineFile), log: cmp.Or(c.Log, slog.New(slog.DiscardHandler)),
		incarnations: map[identity]Incarnation{}, admitted: map[admitted]bool{}, links: map[*session]link{}, mustWrite: c.Watch != nil,
	}
	var err error
	f.newest, err = f.timelines.load()
	return f, err
}

// install makes the fence check every session of pc when it connects and whenever it is acquired, and watch for unconfirmed
// commits. It uses ValidateConnect, so when it refuses one of several hosts, pgx tries the next.
func (f *fence) install(pc *pgxpool.Config) {
	cc := pc.ConnConfig
	validateConnect, notice, prepare, before := cc.ValidateConnect, cc.OnNotice, pc.PrepareConn, pc.BeforeConnect
	f.poolers.config = cc.Config.Copy()
	cc.ValidateConnect = func(ctx context.Context, c *pgconn.PgConn) error {
		if validateConnect != nil {
			if err := validateConnect(ctx, c); err != nil {
				if reportsReadOnly(c) { // target_session_attrs=read-write
					f.noteFault(dbfault.ReadOnly)
					if c.ParameterStatus("in_hot_standby") != "on" {
						return errReadOnly
					}
				}
				return explainQueued(err)
			}
		}
		return f.validate(ctx, c)
	}
	cc.OnNotice = func(c *pgconn.PgConn, n *pgconn.Notice) {
		if s := sessionOf(c); s != nil && isSyncRepCanceled(n) {
			s.unconfirmed = true
		}
		if notice != nil {
			notice(c, n)
		}
	}
	keepOpen := cc.OnPgError
	cc.OnPgError = func(c *pgconn.PgConn, e *pgconn.PgError) bool {
		if e.Code == stateReadOnly {
			f.readOnlyAt.Store(stamp(time.Now()))
		}
		if sessionOf(c) == nil {
			f.noteLoginError(e)
		}
		f.noteFault(FaultOf(e))
		return keepOpen(c, e)
	}
	pc.BeforeConnect = func(ctx context.Context, c *pgx.ConnConfig) error {
		if err := f.standby.refuse(); err != nil {
			return err
		}
		if before != nil {
			if err := before(ctx, c); err != nil {
				return err
			}
		}
		f.trackConns(&c.Config)
		return nil
	}
	pc.PrepareConn = func(ctx context.Context, c *pgx.Conn) (bool, error) {
		if !f.reusable(c.PgConn()) {
			return false, nil
		}
		if err := f.standby.refuse(); err != nil || prepare == nil {
			return true, err
		}
		return prepare(ctx, c)
	}
}

// validate accepts or refuses a new session. It applies our settings last, because behind a transaction pooler they would
// affect other clients.
func (f *fence) validate(ctx context.Context, c *pgconn.PgConn) error {
	id, backend, direct, err := f.identify(ctx, c)
	if err != nil {
		return explainQueued(err)
	}
	if !direct {
		if err := f.poolers.check(ctx, c, id); err != nil {
			return err
		}
	}
	incarnation, err := f.checkTimeline(id)
	if err != nil {
		return err
	}
	readOnly, err := f.inspect(ctx, c)
	if err != nil {
		return explainQueued(err)
	}
	if readOnly && f.mustWrite {
		f.noteFault(dbfault.ReadOnly)
		return errReadOnly
	}
	if err := f.admitOnce(ctx, c, id, admitted{incarnation, readOnly}); err != nil {
		return err
	}
	if _, err := c.Exec(ctx, f.settings).ReadAll(); err != nil {
		return fmt.Errorf("set up the session: %w", explainQueued(err))
	}
	return f.register(c, &session{
		incarnation: incarnation, id: id, backend: backend, began: time.Now(), readOnly: readOnly,
		greetedReadOnly: reportsReadOnly(c),
	})
}

// checkTimeline refuses a replaced primary, and otherwise returns the number of its incarnation. A new timeline is saved
// before anything is written on it.
func (f *fence) checkTimeline(id identity) (Incarnation, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch newest := f.newest[id.system]; {
	case id.timeline < newest:
		return 0, f.timelines.replaced(id.timeline, newest)
	case id.timeline > newest:
		f.newest[id.system] = id.timeline
		if newest > 0 {
			f.closeReplacedLocked(id)
		}
		f.unsaved = true
	}
	if f.unsaved { // after a failed save, each new session tries again
		if err := f.timelines.store(f.newest); err != nil {
			f.log.Error("cannot save the database timeline; after a restart this broker could accept a replaced primary", "err", err)
		} else {
			f.unsaved = false
		}
	}
	incarnation, known := f.incarnations[id]
	if !known {
		incarnation = Incarnation(len(f.incarnations) + 1)
		f.incarnations[id] = incarnation
	}
	return incarnation, nil
}

// closeReplacedLocked closes the sessions to the servers that id has replaced.
func (f *fence) closeReplacedLocked(id identity) {
	cut := 0
	for s, l := range f.links {
		if s.id.system != id.system || s.id.timeline >= id.timeline {
			continue
		}
		s.replaced.Store(true)
		delete(f.links, s)
		// The session's user gets the error.
		_ = l.conn.Close()
		cut++
	}
	if len(f.incarnations) > 0 {
		f.log.Warn("the database failed over to a new primary", "timeline", id.timeline, "sessions_cut", cut)
	}
}

// admitted is an incarnation that Admit has accepted. A read-only one is admitted again when it becomes writable, so that Admit
// can record its epoch.
type admitted struct {
	incarnation Incarnation
	readOnly    bool
}

// admitOnce calls Admit for an incarnation that it has not accepted yet.
func (f *fence) admitOnce(ctx context.Context, c *pgconn.PgConn, id identity, key admitted) error {
	if f.admit == nil {
		return nil
	}
	f.admission.Lock()
	defer f.admission.Unlock()
	f.mu.Lock()
	done := f.admitted[key]
	f.mu.Unlock()
	if done {
		return nil
	}
	c.CustomData()[admissionKey] = Admission{id.system + "/" + id.database, id.timeline, id.started, f.witness.get()}
	if err := f.admitWithinLimit(ctx, c); err != nil {
		return err
	}
	f.witness.reset(key.incarnation)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.admitted[key] = true
	return nil
}

// register records the session, unless its server was replaced during validation.
func (f *fence) register(c *pgconn.PgConn, s *session) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if newest := f.newest[s.id.system]; s.id.timeline < newest {
		return f.timelines.replaced(s.id.timeline, newest)
	}
	f.dropEndedLocked()
	f.refusal.Store(nil)
	f.standby.start()
	conn := c.Conn()
	if t, ok := conn.(*tls.Conn); ok {
		conn = t.NetConn() // closing TLS would send an alert first, and wait for a blocked writer
	}
	if s.conn, _ = conn.(*trackedConn); s.conn != nil {
		s.conn.markEstablished()
	}
	f.links[s] = link{conn, c.CleanupDone()}
	c.CustomData()[sessionKey] = s
	return nil
}

func (f *fence) dropEndedLocked() {
	for s, l := range f.links {
		select {
		case <-l.done:
			delete(f.links, s)
		default:
		}
	}
}

// hasSessions reports whether any session is open.
func (f *fence) hasSessions() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.dropEndedLocked()
	return len(f.links) > 0
}
