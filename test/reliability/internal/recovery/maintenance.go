package recovery

import (
	"context"
	"errors"
	"net/http"
	"syscall"
	"time"

	"github.com/queengate/queengate/test/reliability/lab"
)

// maintenance lists the planned work on databases that the manual describes.
var maintenance = []Fault{
	{
		Name: "switchover", title: "Patroni switches over", config: lab.Config{Patroni: true},
		inject: (*run).switchover, symptom: bufferedPushes, limit: leaseLimit, acceptsPushes: true,
	},
	{
		Name: "patroni-restart", title: "All Patroni members stop and start again", config: lab.Config{Patroni: true},
		inject: (*run).restartPatroni, symptom: bufferedPushes, limit: leaseLimit, acceptsPushes: true,
	},
	{
		Name: "move-control", title: "The control database moves to another address",
		config: lab.Config{ControlServer: true, Settings: map[string]string{"QUEENGATE_GATEWAY_DRAIN_DELAY": "5s"}},
		inject: (*run).moveControl, symptom: gatewayRestarted, limit: quickLimit, acceptsPushes: true,
	},
	{
		Name: "move-cell", title: "The cell's database moves by a blue/green switch",
		config: lab.Config{ControlServer: true, Postgres: map[string]string{"wal_level": "logical"}},
		inject: (*run).moveCell, symptom: bufferedPushes, limit: leaseLimit, acceptsPushes: true,
	},
	{
		Name: "patroni-upgrade", title: "Patroni's cluster goes from PostgreSQL 15 to 17, between two switchovers",
		config: lab.Config{Patroni: true, MajorUpgrade: true},
		inject: (*run).upgradePatroni, symptom: bufferedPushes, limit: leaseLimit, acceptsPushes: true,
	},
	{
		Name: "offline-upgrade", title: "Queengate stops while PostgreSQL goes from 15 to 17", config: lab.Config{MajorUpgrade: true},
		inject: (*run).upgradeOffline, symptom: refusedPushes, limit: leaseLimit,
	},
}

func (r *run) switchover(ctx context.Context) error { return r.lab.Patroni.Switchover(ctx) }

func (r *run) restartPatroni(ctx context.Context) error { return r.lab.Patroni.Restart(ctx) }

func (r *run) moveCell(ctx context.Context) error { return r.lab.MoveCell(ctx) }

// moveControl restarts the gateways one at a time. If one stays unready it goes on, so that the report shows what that costs.
func (r *run) moveControl(ctx context.Context) error {
	old := r.lab.Control()
	if err := r.lab.MoveControl(ctx); err != nil {
		return err
	}
	for _, g := range r.lab.Gateways {
		if err := g.End(ctx, syscall.SIGTERM); err != nil {
			return err
		}
		r.observe(gatewayRestarted)
		if err := g.Restart(ctx); err != nil {
			r.log.Print(err)
		}
	}
	return old.Stop(ctx, syscall.SIGINT)
}

// upgradePatroni switches over before and after pg_upgrade, so that both versions have a timeline 2. That must stop neither
// the brokers nor the archiver.
func (r *run) upgradePatroni(ctx context.Context) error {
	c := r.lab.Patroni
	for _, step := range []func(context.Context) error{c.Switchover, r.awaitCommits, c.Upgrade, r.awaitCommits, c.Switchover, c.AwaitArchived} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// awaitCommits waits until the brokers use the current primary.
func (r *run) awaitCommits(ctx context.Context) error {
	if began := time.Now(); !until(ctx, func() bool { return min(time.Since(began), time.Since(r.lastSeen(bufferedPushes))) > stableTime }) {
		return errors.New("pushes are still buffered")
	}
	return nil
}

// upgradeOffline first pauses pops and lets the running jobs finish, because ordered handlers are cancelled without a gateway.
func (r *run) upgradeOffline(ctx context.Context) error {
	key, err := r.lab.NewOperatorKey()
	if err != nil {
		return err
	}
	pausePops := func(paused bool) (err error) {
		until(ctx, func() bool { // gateways may not know the key or reach the brokers yet
			err = r.request(ctx, key, http.MethodPut, "/api/admin/v1/cells/"+lab.CellName+"/maintenance", object{"pop": paused}, new(any))
			return err == nil
		})
		return err
	}
	if err := pausePops(true); err != nil {
		return err
	}
	if !until(ctx, func() bool { return r.idleFor(maxDelay) }) {
		return errors.New("jobs still run although pops are paused")
	}
	if err := r.stopAndUpgrade(ctx); err != nil {
		return err
	}
	return pausePops(false)
}

func (r *run) stopAndUpgrade(ctx context.Context) (err error) {
	for _, g := range r.lab.Gateways {
		err = errors.Join(err, g.End(ctx, syscall.SIGTERM))
	}
	for _, b := range r.lab.Brokers {
		err = errors.Join(err, b.End(ctx, syscall.SIGTERM))
	}
	if err := errors.Join(err, r.lab.Primary.Upgrade(ctx)); err != nil {
		return err
	}
	for _, b := range r.lab.Brokers {
		err = errors.Join(err, b.Restart(ctx))
	}
	for _, g := range r.lab.Gateways {
		err = errors.Join(err, g.Restart(ctx))
	}
	return err
}
