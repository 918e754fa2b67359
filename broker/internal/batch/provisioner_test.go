package batch

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// maker stands in for the database: it notes what each statement asks, and holds it until it is let go.
type maker struct {
	*Provisioner
	began chan []store.Pair
	end   chan error
}

func newMaker() *maker {
	m := &maker{began: make(chan []store.Pair), end: make(chan error)}
	m.Provisioner = NewProvisioner(func(tenant uuid.UUID, pairs []store.Pair, _ store.Caps) ([]store.Partition, error) {
		m.began <- pairs
		if err := <-m.end; err != nil {
			return nil, err
		}
		found := make([]store.Partition, len(pairs))
		for i, p := range pairs {
			found[i] = store.Partition{Tenant: tenant, Queue: p.Queue, Name: p.Partition}
		}
		return found, nil
	})
	return m
}

// ask starts a call whose partitions are named, and returns once it is under way or waits.
func (m *maker) ask(tenant uuid.UUID, caps store.Caps, names ...string) (answer func() error) {
	var pairs []store.Pair
	for _, n := range names {
		pairs = append(pairs, store.Pair{Queue: "q", Partition: n})
	}
	ended := make(chan error, 1)
	go func() {
		found, err := m.Do(tenant, pairs, caps)
		for i := range found {
			if found[i].Name != names[i] || found[i].Tenant != tenant {
				err = fmt.Errorf("%v was answered %+v", names, found)
			}
		}
		if err == nil && len(found) != len(names) {
			err = fmt.Errorf("%v was answered %d partitions", names, len(found))
		}
		ended <- err
	}()
	synctest.Wait()
	return func() error { return <-ended }
}

// expect lets the next statement end, which must ask for so many partitions.
func (m *maker) expect(t *testing.T, pairs int, end error) {
	t.Helper()
	if got := <-m.began; len(got) != pairs {
		t.Errorf("a statement asks for %d partitions, want %d", len(got), pairs)
	}
	m.end <- end
}

func TestCallsThatWaitShareTheNextStatement(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, tenant := newMaker(), uuid.New()
		few := store.Caps{MaxQueues: new(int64(3))}
		answers := []func() error{m.ask(tenant, store.Caps{}, "a")}
		for _, c := range []struct {
			caps  store.Caps
			names []string
		}{{store.Caps{}, []string{"b", "c"}}, {store.Caps{}, []string{"d"}}, {few, []string{"e"}}, {store.Caps{MaxQueues: new(int64(3))}, []string{"f", "g"}}} {
			answers = append(answers, m.ask(tenant, c.caps, c.names...))
		}
		for _, n := range []int{1, 3, 3} { // those of other caps are another statement
			m.expect(t, n, nil)
		}
		for _, answer := range answers {
			if err := answer(); err != nil {
				t.Error(err)
			}
		}
		synctest.Wait()
		if n := len(m.waiting); n != 0 {
			t.Errorf("%d lines are left", n)
		}
	})
}

func TestARefusalIsOfOneCall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, tenant := newMaker(), uuid.New()
		full := &wire.Error{Code: wire.QuotaExceeded}
		first, big, small := m.ask(tenant, store.Caps{}, "a"), m.ask(tenant, store.Caps{}, "b", "c"), m.ask(tenant, store.Caps{}, "d")
		m.expect(t, 1, nil)
		m.expect(t, 3, full) // together they are too many
		m.expect(t, 2, full)
		m.expect(t, 1, nil)
		if err := first(); err != nil {
			t.Error(err)
		}
		if err := big(); err != full {
			t.Errorf("what does not fit: %v", err)
		}
		if err := small(); err != nil {
			t.Errorf("what fits: %v", err)
		}
	})
}

func TestNobodyWaitsForADatabaseThatIsAway(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, tenant := newMaker(), uuid.New()
		gone := &wire.Error{Code: wire.DatabaseUnavailable}
		var answers []func() error
		for i := range 3 {
			answers = append(answers, m.ask(tenant, store.Caps{MaxQueues: new(int64(i))}, "p")) // three statements, each in vain
		}
		m.expect(t, 1, gone)
		for _, answer := range answers {
			if err := answer(); err != gone {
				t.Errorf("got %v", err)
			}
		}
		again := m.ask(tenant, store.Caps{}, "p")
		m.expect(t, 1, nil)
		if err := again(); err != nil {
			t.Errorf("afterwards: %v", err)
		}
	})
}

func TestEachTenantHasOneStatementAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMaker()
		var tenants []uuid.UUID
		var answers []func() error
		for range 6 {
			tenants = append(tenants, uuid.New())
		}
		for _, tenant := range tenants {
			answers = append(answers, m.ask(tenant, store.Caps{}, "a"), m.ask(tenant, store.Caps{}, "b"))
		}
		under := 0 // way
		for under < len(answers) {
			synctest.Wait()
			n := 0
			for {
				select {
				case <-m.began:
					n++
					continue
				default:
				}
				break
			}
			m.mu.Lock()
			left := len(m.waiting)
			m.mu.Unlock()
			if n != left {
				t.Errorf("%d statements at a time, of %d tenants that have calls left", n, left)
			}
			under += n
			for range n {
				m.end <- nil
			}
			if n == 0 {
				t.FailNow()
			}
		}
		for _, answer := range answers {
			if err := answer(); err != nil {
				t.Error(err)
			}
		}
	})
}
