package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/queengate/queengate/internal/conf"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/obs"
	"github.com/queengate/queengate/quota"
)

// Values of quota.mode.
const (
	modeAuto   = "auto"
	modeLocal  = "local"
	modeExact  = "exact"
	modeLeased = "leased"
)

// maxFleet bounds how many gateways are counted on.
const maxFleet = 1000

// quotaConfig says where limits are kept.
type quotaConfig struct {
	Mode   string
	Budget time.Duration
	Fleet  int
}

func (c *config) declareQuota(s *conf.Set) {
	s.Section("redis", "Redis. It shares limits between gateways; a single gateway does not need it.", "up", "gateway")
	s.Secret(&c.Redis, "url", "Address, redis://[user:password@]host:port/db, rediss:// for TLS, or unix:///path. A Redis Cluster is detected. For Sentinel add ?master_name=NAME. addr=host:port adds further nodes or Sentinels. See docs/operations/redis.md.", conf.Flag("redis"))
	s.Duration(&c.Quota.Budget, "budget", "How long a request may wait for Redis. After one timeout, each gateway enforces its 1/N share of every plan until Redis responds again.", time.Millisecond, time.Second)
	s.Check(func() error {
		if c.Redis == "" {
			return nil
		}
		_, err := parseRedisURL(c.Redis.Reveal())
		return err
	})

	s.Section("quota", "Limits.", "up", "gateway")
	s.Enum(&c.Quota.Mode, "mode", "Where limits are checked: in memory (local), in Redis for every request (exact), or with tokens leased from Redis (leased). auto is leased with redis.url and local without.",
		[]string{modeAuto, modeLocal, modeExact, modeLeased})
	conf.Int(s, &c.Quota.Fleet, "fleet_size", "Least number of gateways among which plans are divided while Redis is unavailable. Gateways also count each other in Redis and in the control database.", 1, maxFleet, conf.Env("QUEENGATE_FLEET_SIZE"))
	s.Check(func() error {
		if (c.Quota.Mode == modeExact || c.Quota.Mode == modeLeased) && c.Redis == "" {
			return fmt.Errorf("quota.mode = %s: needs redis.url", c.Quota.Mode)
		}
		return nil
	})
}

// fleet returns how the gateway shares its limits; nil when it does not.
func (c *config) fleet() (*quota.FleetOptions, error) {
	if c.Redis == "" || c.Quota.Mode == modeLocal {
		return nil, nil
	}
	o, err := parseRedisURL(c.Redis.Reveal())
	if err != nil {
		return nil, err
	}
	redis.SetLogger(unsaid{}) // the gate says what there is to say, and nothing may bypass the log
	o.Leases, o.Budget, o.Size = c.Quota.Mode != modeExact, c.Quota.Budget, c.Quota.Fleet
	return o, nil
}

// errRedisURL replaces the parsers' errors, which may quote the password.
var errRedisURL = errors.New("redis.url = redacted: want redis://host:port, rediss:// or unix://, " +
	"with ?master_name=NAME for Sentinel and addr=host:port for each further Sentinel or Redis Cluster node")

// parseRedisURL returns options that say only where Redis is.
func parseRedisURL(address string) (*quota.FleetOptions, error) {
	address = strings.TrimSpace(address)
	u, err := url.Parse(address)
	if err != nil {
		return nil, errRedisURL
	}
	query := u.Query()
	for _, name := range []string{"read_only", "replica_only", "route_by_latency", "route_randomly"} {
		if query.Has(name) {
			return nil, fmt.Errorf("redis.url: remove %s: limits are decided on primaries only", name)
		}
	}
	var o quota.FleetOptions
	switch {
	case query.Get("master_name") != "":
		if o.Sentinel, err = redis.ParseFailoverURL(address); err == nil && !query.Has("username") && !query.Has("password") {
			o.Sentinel.Username, o.Sentinel.Password = o.Sentinel.SentinelUsername, o.Sentinel.SentinelPassword
		}
	case query.Has("addr"):
		if db := strings.Trim(u.Path, "/"); db != "" && db != "0" {
			return nil, errors.New("redis.url: a Redis Cluster has only database 0")
		}
		o.Cluster, err = redis.ParseClusterURL(address)
	default:
		o.Redis, err = redis.ParseURL(address)
	}
	if err != nil {
		return nil, errRedisURL
	}
	return &o, nil
}

// fleetFile is where a gateway keeps, in its data folder, how many gateways it has heard of.
const fleetFile = "fleet.size"

// rememberFleet makes the number of gateways outlive this process: one that starts while Redis is away counts on those
// of its last life. What the file says is bounded like the setting; a file that says something else is not believed.
func rememberFleet(o *quota.FleetOptions, dir *datadir.Dir, log *slog.Logger) {
	text, err := os.ReadFile(dir.Path(fleetFile))
	if err == nil {
		var n int
		if n, err = strconv.Atoi(strings.TrimSpace(string(text))); err == nil && (n < 1 || n > maxFleet) {
			err = fmt.Errorf("%d gateways: want 1..%d", n, maxFleet)
		}
		if err == nil {
			o.Known = n
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("ignoring an invalid saved gateway count", "file", dir.Path(fleetFile), "err", err)
	}
	o.Remember = func(gateways int) error {
		return dir.WriteFile(fleetFile, []byte(strconv.Itoa(min(gateways, maxFleet))+"\n"))
	}
}

// fleetHealth shows how limits are decided, and what is wrong with that. It never fails readiness: all gateways would be
// taken out of service at once.
func fleetHealth(gate *quota.Gate) obs.Health {
	return func(context.Context) (string, error) {
		if problem := gate.FleetStatus().Problem; problem != "" {
			return gate.Standing() + "; " + problem, nil
		}
		return gate.Standing(), nil
	}
}

// unsaid is the log of the Redis client.
type unsaid struct{}

func (unsaid) Printf(context.Context, string, ...any) {}
