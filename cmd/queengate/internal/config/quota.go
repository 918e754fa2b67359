package config

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/quota"
)

// Values of quota.mode.
const (
	ModeAuto   = "auto"
	ModeLocal  = "local"
	ModeExact  = "exact"
	ModeLeased = "leased"
)

// MaxFleet is the largest number of gateways among which plans are divided.
const MaxFleet = 1000

// Quota holds the settings that choose where limits are checked.
type Quota struct {
	Mode   string
	Budget time.Duration
	Fleet  int
}

func (c *Config) declareQuota(s *conf.Set) {
	s.Section("redis", "Redis. It shares limits between gateways; a single gateway does not need it.", "up", "gateway")
	s.Secret(&c.Redis, "url", "Address of Redis: redis://[user:password@]host:port/db, rediss:// for TLS, or unix:///path. A Redis Cluster is detected. For Sentinel add ?master_name=NAME. addr=host:port adds further nodes or Sentinels. See docs/operations/redis.md.", conf.Flag("redis"))
	s.Duration(&c.Quota.Budget, "budget",
		"How long a request's round trip to Redis may take; it waits at most eight times that for recalled leases. "+
			"Background calls get at least 100 ms. "+
			"After one timeout, each gateway enforces its 1/N share of every plan until Redis responds again.",
		time.Millisecond, time.Second)
	s.Check(func() error {
		if c.Redis == "" {
			return nil
		}
		_, err := parseRedisURL(c.Redis.Reveal())
		return err
	})

	s.Section("quota", "Limits.", "up", "gateway")
	s.Enum(&c.Quota.Mode, "mode", "Where limits are checked: in memory (local), in Redis for every request (exact), or with tokens leased from Redis (leased). auto is leased with redis.url and local without.",
		[]string{ModeAuto, ModeLocal, ModeExact, ModeLeased})
	conf.Int(s, &c.Quota.Fleet, "fleet_size", "Least number of gateways among which plans are divided while Redis is unavailable. Gateways also count each other in Redis and in the control database.", 1, MaxFleet, conf.Env("QUEENGATE_FLEET_SIZE"))
	s.Check(func() error {
		if (c.Quota.Mode == ModeExact || c.Quota.Mode == ModeLeased) && c.Redis == "" {
			return fmt.Errorf("quota.mode = %s: needs redis.url", c.Quota.Mode)
		}
		return nil
	})
}

// FleetOptions returns how the gateway shares limits through Redis, or nil if it keeps them in memory.
func (c *Config) FleetOptions() (*quota.FleetOptions, error) {
	if c.Redis == "" || c.Quota.Mode == ModeLocal {
		return nil, nil
	}
	o, err := parseRedisURL(c.Redis.Reveal())
	if err != nil {
		return nil, err
	}
	redis.SetLogger(discardLog{}) // the limiter logs Redis failures; the client would write to standard error
	o.Leases, o.Budget, o.Size = c.Quota.Mode != ModeExact, c.Quota.Budget, c.Quota.Fleet
	return o, nil
}

// errRedisURL replaces the parsers' errors, which may quote the password.
var errRedisURL = errors.New("redis.url = redacted: want redis://host:port, rediss:// or unix://, " +
	"with ?master_name=NAME for Sentinel and addr=host:port for each further Sentinel or Redis Cluster node")

// parseRedisURL returns options in which only the address of Redis is set.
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

// discardLog discards the log of the Redis client.
type discardLog struct{}

func (discardLog) Printf(context.Context, string, ...any) {}
