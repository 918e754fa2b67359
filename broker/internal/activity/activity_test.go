package activity

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/idlepoll"
	"github.com/queengate/queengate/broker/store"
)

// cell is one running tracker with a store in memory, so that hours can pass.
type cell struct {
	*Tracker
	t      *testing.T
	tenant uuid.UUID
	stop   func()

	mu         sync.Mutex // guards all below; the test holds it except in sleep and stop
	rows       map[string]store.GroupActivity
	writes     map[string]int
	list       map[int64]time.Time
	statements int
	rowsLocked bool
	err        error
}

func (c *cell) RecordActivity(_ context.Context, all []store.GroupActivity) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.statements++; c.err == nil && !c.rowsLocked {
		for _, a := range all {
			c.rows[a.Group] = a
			c.writes[a.Group]++
		}
	}
	return c.err
}

func (c *cell) SaveIdlePolls(_ context.Context, _ uuid.UUID, now time.Time, all []idlepoll.Poll) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.statements++; c.err == nil {
		c.list = map[int64]time.Time{}
		for _, p := range all {
			c.list[p.Group] = cmp.Or(p.Ended, now)
		}
	}
	return c.err
}

func (c *cell) IdlePolls(context.Context, uuid.UUID) (map[int64]time.Time, error) { return c.list, nil }

func withCell(t *testing.T, f func(*testing.T, *cell)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &cell{t: t, tenant: uuid.New(), rows: map[string]store.GroupActivity{}, writes: map[string]int{}}
		c.Tracker = New(c, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		c.stop = func() { cancel(); c.sleep(0) }
		c.mu.Lock()
		defer c.mu.Unlock()
		go func() { _ = c.Run(ctx) }()
		f(t, c)
	})
}

func (c *cell) sleep(d time.Duration) {
	c.mu.Unlock()
	defer c.mu.Lock()
	time.Sleep(d)
	synctest.Wait()
}

func (c *cell) key(group string) Key { return OnQueue(c.tenant, "q", group) }

// wantLastPoll checks the time that another broker reports.
func (c *cell) wantLastPoll(group string, want time.Time) {
	c.t.Helper()
	groups := []store.Group{{Queue: "q", Name: group, LastPoll: c.rows[group].LastPoll}}
	if err := New(c, c.log).Update(c.t.Context(), c.tenant, groups); err != nil || !groups[0].LastPoll.Equal(want) {
		c.t.Errorf("the last poll of %s is %v, want %v; error: %v", group, groups[0].LastPoll, want, err)
	}
}

func TestIdleGroupsAreWrittenRarelyAndStoppedOnesForgotten(t *testing.T) {
	withCell(t, func(t *testing.T, c *cell) {
		c.Begin(c.key("waiting"))
		c.Begin(c.key("stopped")).End(true)
		for range 30 {
			c.Acked(c.key("busy"))
			c.Begin(c.key("short polls")).End(false)
			c.sleep(flushInterval)
		}
		if w := c.writes; w["busy"] != 30 || w["waiting"] != 1 || w["short polls"] != 1 || w["stopped"] != 1 {
			t.Errorf("writes in five minutes: %v", w)
		}
		c.wantLastPoll("waiting", time.Now())
		c.wantLastPoll("short polls", time.Now().Add(-flushInterval))

		c.sleep(time.Second)
		groups := []store.Group{{Queue: "q", Name: "waiting"}, {Queue: "q", Name: "stopped"}}
		if err := c.Update(t.Context(), c.tenant, groups); err != nil || !groups[0].LastPoll.Equal(time.Now()) || !groups[1].LastPoll.IsZero() {
			t.Errorf("in memory: %+v, %v", groups, err)
		}
	})
}

func TestIdleTenantsShareOneStatementAMinute(t *testing.T) {
	withCell(t, func(t *testing.T, c *cell) {
		const tenants = 2 * rowsPerWrite
		for range tenants {
			c.Begin(OnQueue(uuid.New(), "q", "g"))
		}
		c.sleep(time.Minute)
		c.statements, c.writes["g"] = 0, 0
		if c.sleep(time.Hour); c.statements != 60+2 || c.writes["g"] != tenants || len(c.list) != tenants {
			t.Errorf("an hour took %d statements and %d rows, and lists %d groups", c.statements, c.writes["g"], len(c.list))
		}
		c.wantLastPoll("g", c.rows["g"].LastPoll) // other tenants' polls do not count
	})
}

func TestTheLastTimesOfAnIdleGroupReachItsRow(t *testing.T) {
	for name, disturb := range map[string]func(*cell){
		"undisturbed": func(*cell) {},
		"outage":      func(c *cell) { c.err = errors.New("unavailable"); c.sleep(10 * time.Minute); c.err = nil },
		"locked row":  func(c *cell) { c.rowsLocked = true; c.sleep(2 * time.Minute); c.rowsLocked = false },
		"shutdown":    func(c *cell) { c.stop() },
	} {
		t.Run(name, func(t *testing.T) {
			withCell(t, func(t *testing.T, c *cell) {
				poll := c.Begin(c.key("g"))
				c.sleep(5 * time.Minute)
				acked := time.Now()
				c.Acked(c.key("g"))
				c.rowsLocked = true
				c.sleep(flushInterval)
				c.rowsLocked = false
				if c.sleep(5 * time.Minute); !c.rows["g"].LastAck.Equal(acked) {
					t.Errorf("the last ack is %v, want %v", c.rows["g"].LastAck, acked)
				}

				ended := time.Now()
				poll.End(false)
				disturb(c)
				c.sleep(5 * time.Minute)
				c.wantLastPoll("g", ended)
				c.statements = 0
				if c.sleep(2 * time.Hour); c.statements != 0 || len(c.list) != 0 {
					t.Errorf("without polls: %d statements, %d listed groups", c.statements, len(c.list))
				}
			})
		})
	}
}
