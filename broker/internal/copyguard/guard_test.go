package copyguard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/lineage"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

// testCell has brokers on one database, and a clock that the test advances.
type testCell struct {
	*testing.T
	pool    *pgxpool.Pool
	now     time.Time
	down    bool
	brokers []*Guard
}

func (c *testCell) newBroker() *Guard {
	g := New(Deps{
		Log: slog.New(slog.DiscardHandler), DatabaseLost: func() bool { return c.down },
		InTx: func(ctx context.Context, _ string, f func(pgx.Tx) error) error {
			if c.down {
				return errors.New("the database is down")
			}
			return pg.Tx(ctx, c.pool, f)
		},
	})
	g.now = func() time.Time { return c.now }
	return g
}

func (c *testCell) exec(sql string, args ...any) {
	if _, err := c.pool.Exec(c.Context(), sql, args...); err != nil {
		c.Fatal(err)
	}
}

func (c *testCell) advance(d time.Duration) {
	c.now = c.now.Add(d)
	c.exec(`UPDATE queen.system_state SET updated_at = updated_at - $1::interval`, d)
}

// claim expands * to the heartbeat of a followed incarnation.
func claim(text string) string {
	return strings.ReplaceAll(text, "*", strconv.FormatInt(lineage.Followed, 36))
}

// ask is Announce with the work of Run. A reason follows the lineage after a space.
func (c *testCell) ask(g *Guard, text string) (verdict lineage.Verdict) {
	text, reason, _ := strings.Cut(text, " ")
	for range 3 {
		verdict, _ = g.decide(lineage.Parse(claim(text)), lineage.Reason(reason))
		select {
		case <-g.wake:
			if err := g.sync(c.Context()); err != nil && !c.down {
				c.Fatal(err)
			}
		default:
		}
	}
	return verdict
}

// run announces each "lineage=verdict" to all brokers once a second, and checks the last verdicts.
func (c *testCell) run(seconds int, gateways ...string) {
	c.Helper()
	for second := range seconds {
		c.advance(time.Second)
		for _, gateway := range gateways {
			text, want, _ := strings.Cut(gateway, "=")
			for i, g := range c.brokers {
				got := c.ask(g, text)
				if string(got) != want && (second == seconds-1 || got == lineage.Accepted) {
					c.Fatalf("broker %d says %q to %s after %d s, want %q", i, got, text, second+1, want)
				}
			}
		}
	}
}

// In each case production is incarnation a at heartbeat 5, and x is a copy of it.
func TestOneControlDatabaseOwnsTheCell(t *testing.T) {
	t.Parallel()
	const production, copied, recovered = "a:5=accepted", "x:9,a:2=copy", "x:9,a:2=accepted"
	const takeOver = "x:9,a:2 take-over=accepted"
	const readOnly, moved = "a:5 read-only=accepted", "x:9,a:5=accepted"
	pool := pgtest.New(t, migrations.Broker)
	for name, test := range map[string]func(c *testCell){
		"a copy is refused for as long as production runs": func(c *testCell) {
			c.run(60, production, copied, "unrelated:1=refused")
			c.run(2, production, "y:9,x:*,a:2=copy")
			for text, want := range map[string]error{"y:9,x:*,a:2": errRefused, "malformed": errRefused, "a:0": nil, "": nil} {
				if err := c.brokers[0].Check(claim(text), true); !errors.Is(err, want) {
					c.Errorf("a request with %q: %v, want %v", text, err, want)
				}
			}
		},
		"a copy with the last heartbeat is refused, and production restarts": func(c *testCell) {
			c.run(60, production, "x:9,a:5=copy")
			c.run(2, "b:6,a:*=accepted", "x:9,a:5=copy")
		},
		"gateways follow a failover one by one, also without the cell's database": func(c *testCell) {
			c.down = true
			c.run(1, "b:0,a:*=accepted", production, "b:0,a:3=accepted")
			c.run(1, "c:0,a:*=accepted", "b:7,a:*=accepted", "c:0,b:*,a:*=accepted")
			c.down = false
			c.run(2, "c:8,a:*=accepted", copied)
		},
		"everything restarts beside a copy": func(c *testCell) {
			c.run(20, copied)
			c.brokers = []*Guard{c.newBroker(), c.newBroker()}
			c.run(30, copied)
			c.run(4, "b:6,a:5=accepted")
			c.run(2, production, copied)
		},
		"a broker hears only the copy": func(c *testCell) {
			alone := c.newBroker()
			for range 70 {
				c.run(1, production)
				if c.ask(alone, "x:9,a:2") == lineage.Accepted {
					c.Fatal("the copy was accepted")
				}
			}
		},
		"the copy is first after the brokers were cut off": func(c *testCell) {
			c.run(2, production, copied)
			c.advance(time.Hour)
			c.run(10, "y:9,a:2=copy")
		},
		"a copy gains nothing from an outage of the cell": func(c *testCell) {
			c.down = true
			c.run(60, "x:9,a:2=")
			c.down = false
			c.run(10, copied)
		},
		"a copy never takes over from silent gateways": func(c *testCell) {
			c.run(120, copied, "unrelated:1=refused")
			c.run(1, production)
		},
		"everything restarts again before a followed database has a heartbeat": func(c *testCell) {
			c.run(1, "b:0,a:*=accepted")
			c.run(1, "c:0,b:*,a:*=accepted")
			c.brokers = []*Guard{c.newBroker(), c.newBroker()}
			c.run(10, copied)
			c.run(4, "d:0,a:5=accepted")
		},
		"production needs the operator only if it is too far ahead of the cell's record": func(c *testCell) {
			c.run(4, "f:e,e:d,d:c,c:b,b:a,a:9=accepted")
			c.run(10, "l:k,k:j,j:i,i:h,h:g,g:f=refused")
			c.run(1, "l:k,k:j,j:i,i:h,h:g,g:f take-over=accepted")
		},
		"the operator confirms a recovery, and the original cannot return": func(c *testCell) {
			c.run(6, takeOver)
			c.run(2, recovered, "a:6=refused", "b:7,a:*=refused")
		},
		"refused copies never take over, through restarts of everything": func(c *testCell) {
			c.run(8, production, copied, "y:9,a:5=copy")
			c.run(60, copied, "y:9,a:5=copy")
			c.brokers = []*Guard{c.newBroker(), c.newBroker()}
			c.run(60, "x2:b,x:a,a:2=copy", "y2:b,y:*,a:5=copy")
			c.run(4, "b:0,a:5=accepted")
		},
		"a refused copy is no target of a move": func(c *testCell) {
			c.run(8, production, "x:9,a:5=copy")
			c.run(60, readOnly, "x:9,a:5=copy")
		},
		"the operator confirms a recovery beside a refused copy": func(c *testCell) {
			c.run(4, production, copied)
			c.run(6, "r:9,a:2 take-over=accepted", copied)
		},
		"the operator gives a refused copy the cell, which then restarts like any owner": func(c *testCell) {
			c.run(4, production, copied)
			c.run(60, copied)
			c.run(1, "x:9,a:2 take-over=accepted")
			c.run(2, recovered)
			c.run(4, "y:0,x:9,a:2=accepted")
		},
		"a refused original does not keep its successor or its backups from the cell": func(c *testCell) {
			c.run(6, takeOver)
			c.run(2, recovered, "a:6=refused")
			c.run(60, "a:6=refused")
			c.run(4, "y:0,x:9,a:2=accepted")
			c.run(6, "r:b,a:1 take-over=accepted")
		},
		"a gateway that follows a failover ends the refusal of the new primary": func(c *testCell) {
			c.run(8, production, "b:9,a:4=copy")
			c.run(1, "b:9,a:*=accepted", "b:9,a:4=accepted")
			c.run(4, "c:0,b:9,a:4=accepted")
		},
		"production returns after a copy was taken for its restart": func(c *testCell) {
			c.run(4, "x:9,a:5=accepted")
			c.run(2, "a:6=accepted", "x:9,a:5=copy")
		},
		"both databases of a move are served, through restarts of everything": func(c *testCell) {
			c.run(4, readOnly, "x:9,a:5=waiting")
			c.run(1, readOnly, "x:9,a:5 starting=moved")
			c.brokers[1] = c.newBroker()
			c.run(2, production, moved)
			c.run(2, "b:0,a:*=accepted", "b:0,a:5=accepted", moved)
			c.run(2, "y:a,x:*,a:*=accepted", "x:9,a:*=accepted", "b:0,a:*=accepted", "y:b,x:9,a:5 starting=accepted")
			for _, g := range c.brokers {
				if !g.warned.IsZero() {
					c.Error("a broker has reported a conflict")
				}
			}
		},
		"the source of a move may stop after it was read-only": func(c *testCell) {
			c.run(1, readOnly)
			c.run(10, production)
			c.run(1, "x:9,a:6 starting=moved", "a:6=accepted", "x:9,a:6=accepted")
		},
		"an older copy gains nothing from a read-only original, or from its move": func(c *testCell) {
			c.run(60, readOnly, copied)
			c.run(1, "y:9,a:5=accepted")
			c.run(60, readOnly, copied)
		},
		"an outage is no move, even after an earlier read-only period": func(c *testCell) {
			c.run(10, readOnly)
			c.run(60, "a:6=accepted", "x:9,a:6 read-only=copy")
		},
		"a source that becomes writable returns, even after hours": func(c *testCell) {
			c.run(6, readOnly, moved)
			for range 4 {
				c.advance(sourceReturn / 2)
				c.run(1, readOnly, moved)
			}
			c.run(2, "b:a,a:*=accepted", "x:b,a:5=copy")
		},
		"but not once its gateways have been gone for an hour": func(c *testCell) {
			c.run(6, readOnly, moved)
			c.advance(sourceReturn)
			c.run(2, moved, "a:a=refused", "a:5=copy")
		},
		"the operator confirms a move, and the source cannot return": func(c *testCell) {
			c.run(10, production, copied)
			c.run(1, "x:9,a:2 take-over=accepted")
			c.brokers[1] = c.newBroker()
			c.run(2, production, "x:9,a:2 starting=accepted", "a:5 take-over=waiting")
			c.run(2, recovered, "b:a,a:*=refused", "a:5=refused")
		},
		"the operator undoes a take-over once the copy's gateways have stopped": func(c *testCell) {
			c.run(10, production, copied)
			c.run(1, "x:9,a:2 take-over=accepted")
			for heartbeat := 10; heartbeat < 14; heartbeat++ {
				c.run(3, fmt.Sprintf("x:%d,a:2=accepted", heartbeat), "a:5 take-over=waiting")
			}
			c.run(3, "a:5 take-over=accepted")
			c.run(2, "a:20=accepted", "x:21,a:2=copy")
		},
		"gateways follow a failover one by one after a take-over was undone": func(c *testCell) {
			c.run(6, "x:9,a:2 take-over=accepted")
			c.run(6, "a:5 take-over=accepted")
			c.run(1, "a:20=accepted", "b:0,a:*=accepted", "a:20=accepted")
		},
		"the operator cannot take over from a writable original": func(c *testCell) {
			for heartbeat := 10; heartbeat < 20; heartbeat++ {
				c.run(3, fmt.Sprintf("a:%d=accepted", heartbeat), "x:9,a:5 take-over=waiting")
			}
		},
		"a restored record does not show that a move lost nothing": func(c *testCell) {
			c.brokers = []*Guard{c.newBroker()}
			c.run(6, "x:9,a:5 take-over=accepted")
			c.run(1, "x:9,a:5 starting=accepted")
		},
		"the cell's own database does not wait": func(c *testCell) {
			c.run(1, fmt.Sprintf("%s:0,a:2=accepted", c.brokers[0].local))
		},
		"one database with both schemas moves": func(c *testCell) {
			c.run(6, readOnly)
			c.run(1, c.brokers[0].local+":9,a:5 starting=moved", readOnly)
			c.run(2, c.brokers[0].local+":9,a:5=accepted", "a:a=refused")
		},
		"a broker that has never read the record accepts only pushes": func(c *testCell) {
			c.down = true
			g := c.newBroker()
			if push, other := g.Check("a:5", true), g.Check("a:5", false); push != nil || !errors.Is(other, errUnknown) {
				c.Errorf("push: %v; other request: %v", push, other)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := &testCell{T: t, pool: pool, now: time.Now()}
			c.exec(`DELETE FROM queen.system_state`)
			c.brokers = []*Guard{c.newBroker(), c.newBroker()}
			c.run(1, production)
			test(c)
		})
	}
}
