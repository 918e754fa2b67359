// Package audit records who deleted, moved or reconfigured a tenant's data.
//
// A request adds its entry to a bounded buffer and never waits for the control database. Entries beyond a rate or beyond
// the buffer are counted instead, and become one summary entry that still names the credential and the action.
package audit

import (
	"log/slog"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/time/rate"

	"github.com/queengate/queengate/internal/pg"
)

const (
	// Each credential gets this many separate entries per action at once, and one more per interval.
	entryBurst    = 1000
	entryInterval = 10 * time.Second

	maxPending        = 10_000
	maxClusterPending = 2000
	// The second half of the buffer is for clusters with fewer pending entries than this.
	quietClusterPending = 50
)

// Entry is a row of queengate.data_operations.
type Entry struct {
	ID      uuid.UUID `json:"id"`
	At      time.Time `json:"at"`
	Cluster uuid.UUID `json:"cluster_id"`
	Actor
	Action string         `json:"action"`
	Target string         `json:"target,omitempty"`
	Meta   map[string]any `json:"meta,omitempty"`
}

// Actor is who sent a request.
type Actor struct {
	Kind string `json:"actor"`
	ID   string `json:"actor_id,omitempty"`
	Name string `json:"actor_name,omitempty"`
}

// Source is the unit of the rate limit and of summaries. All tokens of an issuer share one Actor here, so the number of
// sources is bounded by the control database's keys, users and issuers.
type Source struct {
	Cluster uuid.UUID
	Actor   Actor
	Action  string
}

type sourceState struct {
	limiter     *rate.Limiter
	summarized  int // requests without an entry of their own
	first, last time.Time
}

// Log buffers entries and saves them. It is safe for concurrent use.
type Log struct {
	log  *slog.Logger
	pool pg.Pool
	file string

	mu         sync.Mutex
	sources    map[Source]*sourceState
	pending    []Entry           // oldest first; only Flush removes entries
	held       int               // pending entries, and those being described
	perCluster map[uuid.UUID]int // likewise

	saving    chan struct{}     // a lock for the fields below that a context can stop waiting for
	failing   bool              // the last save failed
	inFile    int               // how many pending entries the file holds; -1 if it is out of date
	untilTrim map[uuid.UUID]int // entries to save before the cluster's total is checked again
}

// New returns a Log that keeps unsaved entries in file across restarts, unless file is empty. It does no I/O.
func New(log *slog.Logger, pool *pgxpool.Pool, file string) *Log {
	return &Log{
		log: log, pool: pg.Wrap(pool), file: file, saving: make(chan struct{}, 1),
		sources: map[Source]*sourceState{}, perCluster: map[uuid.UUID]int{}, untilTrim: map[uuid.UUID]int{},
	}
}

// Record notes a request without blocking. If the request gets an entry of its own, describe completes that entry; it must
// pass the request's texts through Text and Fields.
func (l *Log) Record(s Source, at time.Time, describe func(*Entry)) {
	if !l.admit(s, at) {
		return
	}
	e := Entry{ID: uuid.New(), At: at, Cluster: s.Cluster, Actor: s.Actor, Action: s.Action, Meta: map[string]any{}}
	describe(&e)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pending = append(l.pending, e)
}

// admit reserves room for an entry, or else counts the request for a summary.
func (l *Log) admit(s Source, at time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	state := l.sources[s]
	if state == nil {
		state = &sourceState{limiter: rate.NewLimiter(rate.Every(entryInterval), entryBurst)}
		l.sources[s] = state
	}
	room := maxClusterPending
	if l.held >= maxPending/2 {
		room = quietClusterPending
	}
	if l.held < maxPending && l.perCluster[s.Cluster] < room && state.limiter.AllowN(at, 1) {
		l.count(s.Cluster, 1)
		return true
	}
	if state.summarized++; state.summarized == 1 {
		state.first = at
	}
	state.last = at
	return false
}

// count needs mu.
func (l *Log) count(cluster uuid.UUID, n int) {
	l.held += n
	if l.perCluster[cluster] += n; l.perCluster[cluster] == 0 {
		delete(l.perCluster, cluster)
	}
}

// summarize turns the counts that began by an instant into entries, and forgets idle sources.
func (l *Log) summarize(begunBy time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for s, state := range l.sources {
		switch {
		case state.summarized > 0 && !state.first.After(begunBy):
			l.pending = append(l.pending, Entry{
				ID: uuid.New(), At: state.last, Cluster: s.Cluster, Actor: s.Actor, Action: s.Action,
				Meta: map[string]any{"summary": true, "count": state.summarized, "from": state.first.UTC()},
			})
			l.count(s.Cluster, 1)
			state.summarized = 0
		case state.summarized == 0 && state.limiter.Tokens() >= entryBurst:
			delete(l.sources, s)
		}
	}
}
