package redispipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
	"golang.org/x/sync/errgroup"
)

// readyConnections is how many connections to each primary are opened ahead of need: the lanes, the heartbeat, and a few
// for background reads. Clients use them in rotation, so that none is closed for being idle.
const readyConnections = LaneCount + 4

// ErrUnsupported means that the server cannot be used as it is configured, so retrying will not help.
var ErrUnsupported = errors.New("unsupported server")

// errTooOld names the first version with ZADD GT and exclusive stream ranges, which the scripts use.
var errTooOld = fmt.Errorf("%w: Redis 6.2 or newer is required", ErrUnsupported)

// No client retries a command: a decision that was sent may have been made.

func newSingleClient(o redis.Options) *redis.Client {
	o.MaxRetries, o.DialerRetries, o.DialTimeout, o.ContextTimeoutEnabled = -1, 1, time.Second, true
	o.PoolSize, o.MaxActiveConns, o.PoolFIFO, o.ConnMaxIdleTime = max(o.PoolSize, readyConnections), 0, true, -1
	o.PipelinePoolSize, o.DisableIdentity = -1, true
	o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	o.Dialer = dialerOrDefault(o.Dialer, o.TLSConfig)
	return redis.NewClient(&o)
}

func newSentinelClient(o redis.FailoverOptions) *redis.Client {
	o.MaxRetries, o.DialerRetries, o.DialTimeout, o.ContextTimeoutEnabled = -1, 1, time.Second, true
	o.PoolSize, o.MaxActiveConns, o.PoolFIFO, o.ConnMaxIdleTime = max(o.PoolSize, readyConnections), 0, true, -1
	o.PipelinePoolSize, o.DisableIdentity = -1, true
	o.Dialer = dialerOrDefault(o.Dialer, o.TLSConfig)
	return redis.NewFailoverClient(&o)
}

func newClusterClient(o redis.ClusterOptions) *redis.ClusterClient {
	o.PoolSize, o.ContextTimeoutEnabled, o.DisableRoutingPolicies = max(o.PoolSize, readyConnections), true, true
	o.MinRetryBackoff, o.MaxRetryBackoff = -1, -1 // follow redirects at once
	o.NewClient = func(node *redis.Options) *redis.Client {
		client := newSingleClient(*node)
		client.AddHook(slotOwnersOnly{})
		return client
	}
	client := redis.NewClusterClient(&o)
	client.AddHook(noResend{})
	return client
}

// slotOwnersOnly drops the shards without slots from a node's reply to CLUSTER SHARDS. After a failover, Redis can list the
// dead primary as such a shard, and EachPrimary would fail until that server returned.
type slotOwnersOnly struct{}

func (slotOwnersOnly) DialHook(next redis.DialHook) redis.DialHook { return next }

func (slotOwnersOnly) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (slotOwnersOnly) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		err := next(ctx, cmd)
		if shards, ok := cmd.(*redis.ClusterShardsCmd); ok && err == nil {
			shards.SetVal(slices.DeleteFunc(shards.Val(), func(s redis.ClusterShard) bool { return len(s.Slots) == 0 }))
		}
		return err
	}
}

// noResend keeps a cluster client from sending a pipeline again after a network error. It still follows redirects.
type noResend struct{}

type onceOnly struct{ redis.Cmder }

func (onceOnly) NoRetry() bool { return true }

func (noResend) DialHook(next redis.DialHook) redis.DialHook          { return next }
func (noResend) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (noResend) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for i, cmd := range cmds {
			cmds[i] = onceOnly{cmd}
		}
		return next(ctx, cmds)
	}
}

// connection is the way to a single Redis server, a Redis Cluster, or the primary that Sentinels name.
type connection struct {
	client   redis.UniversalClient                 // as configured
	single   *redis.Options                        // a lone address, until the kind of server behind it is known
	detected atomic.Pointer[redis.UniversalClient] // replaces client when that is a cluster node or a Sentinel
	servers  []dialer                              // the configured addresses
}

// Configure creates the client from whichever options are set. It does no I/O.
func (c *connection) Configure(single *redis.Options, cluster *redis.ClusterOptions, sentinel *redis.FailoverOptions) {
	switch {
	case sentinel != nil:
		c.client = newSentinelClient(*sentinel)
		c.servers = dialers(redis.Options{Dialer: sentinel.Dialer, TLSConfig: sentinel.TLSConfig}, sentinel.SentinelAddrs...)
	case cluster != nil:
		c.client = newClusterClient(*cluster)
		c.servers = dialers(redis.Options{Dialer: cluster.Dialer, TLSConfig: cluster.TLSConfig}, cluster.Addrs...)
	default:
		c.client, c.single = newSingleClient(*single), single
		c.servers = dialers(*single, single.Addr)
	}
}

// Client returns the client to use.
func (c *connection) Client() redis.UniversalClient {
	if client := c.detected.Load(); client != nil {
		return *client
	}
	return c.client
}

// Connect opens connections and loads the scripts, so that no request has to. Calls must be serial.
func (c *connection) Connect(ctx context.Context) error {
	return explainClosed(ctx, c.connect(ctx), c.servers)
}

func (c *connection) connect(ctx context.Context) error {
	if err := c.detect(ctx); err != nil {
		return err
	}
	return c.EachPrimary(ctx, func(ctx context.Context, node *redis.Client) error {
		if err := loadScripts(ctx, node); err != nil {
			return explainClosed(ctx, err, dialers(*node.Options(), node.Options().Addr)) // it may be a discovered node
		}
		var pings errgroup.Group
		for range readyConnections {
			conn := node.Conn()
			defer conn.Close() // back to the pool, once all are open
			pings.Go(func() error { return conn.Ping(ctx).Err() })
		}
		return pings.Wait()
	})
}

// loadScripts gives a server the scripts, so that calls run in the order in which they are sent. It refuses a server
// that is too old to run them.
func loadScripts(ctx context.Context, node *redis.Client) error {
	pipeline := node.Pipeline()
	for _, text := range sources {
		pipeline.ScriptLoad(ctx, text)
	}
	info := redis.NewInfoCmd(ctx, "info", "server")
	_ = pipeline.Process(ctx, info) // only queues it
	commands, err := pipeline.Exec(ctx)
	// INFO may be forbidden, so only the scripts have to succeed.
	if err != nil && (len(commands) == 0 || slices.ContainsFunc(commands[:len(sources)], func(c redis.Cmder) bool { return c.Err() != nil })) {
		return fmt.Errorf("load scripts: %w", err)
	}
	var major, minor int
	version := info.Item("Server", "redis_version")
	if _, err := fmt.Sscanf(version, "%d.%d", &major, &minor); err == nil && (major < 6 || major == 6 && minor < 2) {
		return fmt.Errorf("%w, found %s", errTooOld, version)
	}
	return nil
}

// detect asks a lone address what kind of server it is.
func (c *connection) detect(ctx context.Context) error {
	o := c.single
	if o == nil {
		return nil
	}
	probe := c.client
	if o.DB != 0 { // Sentinels and cluster nodes refuse SELECT
		withoutDB := *o
		withoutDB.DB = 0
		probe = newSingleClient(withoutDB)
		defer probe.Close()
	}
	hello := redis.NewMapStringInterfaceCmd(ctx, "hello")
	if err := probe.Process(ctx, hello); redis.HasErrorPrefix(err, "wrong number of arguments") { // before 6.2
		return errTooOld
	} else if err != nil && !redis.HasErrorPrefix(err, "unknown command") {
		return err
	}
	var client redis.UniversalClient
	switch hello.Val()["mode"] {
	case "cluster":
		if o.DB != 0 {
			return fmt.Errorf("%w: Redis Cluster has only database 0; remove /%d from redis.url", ErrUnsupported, o.DB)
		}
		client = newClusterClient(redis.ClusterOptions{
			Addrs: []string{o.Addr}, Username: o.Username, Password: o.Password, TLSConfig: o.TLSConfig,
		})
	case "sentinel":
		masters := redis.NewMapStringStringSliceCmd(ctx, "sentinel", "masters")
		if err := probe.Process(ctx, masters); err != nil || len(masters.Val()) != 1 {
			return cmp.Or(err, fmt.Errorf("%w: the address is a Sentinel of %d masters: add ?master_name=", ErrUnsupported, len(masters.Val())))
		}
		client = newSentinelClient(redis.FailoverOptions{
			MasterName: masters.Val()[0]["name"], SentinelAddrs: []string{o.Addr}, DB: o.DB, TLSConfig: o.TLSConfig,
			SentinelUsername: o.Username, SentinelPassword: o.Password, Username: o.Username, Password: o.Password,
		})
	}
	if c.single = nil; client != nil {
		c.detected.Store(&client)
	}
	return nil
}

// EachPrimary calls visit for every server that takes writes, concurrently. It reloads a cluster's topology first.
func (c *connection) EachPrimary(ctx context.Context, visit func(context.Context, *redis.Client) error) error {
	client := c.Client()
	if cluster, ok := client.(*redis.ClusterClient); ok {
		return cluster.ForEachMaster(ctx, visit)
	}
	return visit(ctx, client.(*redis.Client))
}

// EvictionPolicy returns the maxmemory-policy of a server that may evict keys, or "" when none does.
func (c *connection) EvictionPolicy(ctx context.Context) (string, error) {
	var found atomic.Value
	err := c.EachPrimary(ctx, func(ctx context.Context, node *redis.Client) error {
		info := node.InfoMap(ctx, "memory")
		if policy := info.Item("Memory", "maxmemory_policy"); policy != "noeviction" && info.Item("Memory", "maxmemory") != "0" {
			found.Store(policy)
		}
		return info.Err()
	})
	policy, _ := found.Load().(string)
	return policy, err
}

// Listen passes each message of a channel to receive. It returns when ctx ends, the subscription fails, or no message has arrived
// for the given time, since a broken connection can look like a quiet one.
func (c *connection) Listen(ctx context.Context, channel string, silence time.Duration, receive func(string)) {
	subscription := c.Client().Subscribe(ctx, channel)
	defer subscription.Close()
	defer context.AfterFunc(ctx, func() { _ = subscription.Close() })()
	for {
		reply, err := subscription.ReceiveTimeout(ctx, silence)
		if err != nil {
			return
		}
		if message, ok := reply.(*redis.Message); ok {
			receive(message.Payload)
		}
	}
}
