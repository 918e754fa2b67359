package quota

import (
	"context"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/queengate/queengate/internal/testkit/redistest"
)

func TestALoneSentinelAddressSelectsItsDatabase(t *testing.T) {
	t.Parallel()
	sentinel, primary := redistest.NewSentinel(t)
	g := runningLimiter(t, WithFleet(FleetOptions{Redis: &redis.Options{Addr: sentinel.Addr(), DB: 2}, Budget: testBudget}))
	awaitStatus(t, healthy(1), g)
	primary.Await("db2:keys=", "info", "keyspace")
}

// oldServer turns the test server's replies into those of Redis 6.0.
type oldServer struct{ strictHello bool }

func (oldServer) DialHook(next redis.DialHook) redis.DialHook { return next }

func (s oldServer) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if s.strictHello && cmd.Name() == "hello" && len(cmd.Args()) == 1 {
			cmd = redis.NewCmd(ctx, "get") // also has the wrong number of arguments
		}
		return next(ctx, cmd)
	}
}

func (oldServer) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		err := next(ctx, cmds)
		if info, ok := cmds[len(cmds)-1].(*redis.InfoCmd); ok {
			info.SetVal(map[string]map[string]string{"Server": {"redis_version": "6.0.14"}})
		}
		return err
	}
}

func TestAnOldRedisIsReportedAsMisconfigured(t *testing.T) {
	t.Parallel()
	server := redistest.New(t)
	for _, old := range []oldServer{{strictHello: true}, {}} {
		hooked := func(g *Limiter) { g.fleet().pipe.Client().AddHook(old) }
		g := runningLimiter(t, WithFleet(FleetOptions{Redis: server.Options(), Budget: testBudget}), hooked)
		awaitStatus(t, reports("misconfigured: unsupported server: Redis 6.2 or newer is required"), g)
	}
}

func TestRedisIsUsedWithoutPermissionForInfo(t *testing.T) {
	t.Parallel()
	server := redistest.New(t)
	server.Do("acl", "setuser", "default", "-info")
	awaitStatus(t, healthy(1), runningLimiter(t, WithFleet(FleetOptions{Redis: server.Options(), Budget: testBudget})))
}
