package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/queengate/queengate/internal/settings/conf"
)

// This file maps the environment variables of Queen's broker and proxy to settings. An invalid value is an error here,
// whereas Queen falls back to its default.

// address reads a port variable and an optional host variable, which must not contain a port. older lists former names
// of the port variable.
func address(port, host, fallback string, older ...string) conf.Option {
	return conf.EnvFunc(func(get func(string) string) (string, error) {
		h := strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(get(host)), "["), "]")
		if strings.Contains(h, ":") && net.ParseIP(h) == nil {
			return "", fmt.Errorf("%s = %s: want a host without a port, which is in %s", host, get(host), port)
		}
		p := get(port)
		for _, name := range older {
			p = cmp.Or(p, get(name))
		}
		return net.JoinHostPort(cmp.Or(h, "0.0.0.0"), cmp.Or(strings.TrimSpace(p), fallback)), nil
	}, append([]string{port, host}, older...)...)
}

// milliseconds reads a variable that counts milliseconds; smaller values are raised to least, as in Queen.
func milliseconds(name string, least time.Duration) conf.Option {
	return durationIn(name, "ms", least/time.Millisecond)
}

// seconds reads a variable that counts seconds; smaller values are raised to least, as in Queen.
func seconds(name string, least time.Duration) conf.Option {
	return durationIn(name, "s", least/time.Second)
}

func durationIn(name, unit string, least time.Duration) conf.Option {
	return conf.EnvFunc(func(get func(string) string) (string, error) {
		n, err := wholeNumber(get, name)
		return strconv.FormatInt(max(n, int64(least)), 10) + unit, err
	}, name)
}

// atLeast reads a whole number; smaller values are raised to least, as in Queen.
func atLeast(name string, least int64) conf.Option {
	return conf.EnvFunc(func(get func(string) string) (string, error) {
		n, err := wholeNumber(get, name)
		return strconv.FormatInt(max(n, least), 10), err
	}, name)
}

func wholeNumber(get func(string) string, name string) (int64, error) {
	n, err := strconv.ParseInt(strings.TrimSpace(get(name)), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s = %s: want a whole number", name, get(name))
	}
	return n, nil
}

// cacheSize reads a size in MiB and the variable that turns the cache on. Off is 0.
func cacheSize(on, size string) conf.Option {
	return conf.EnvFunc(func(get func(string) string) (string, error) {
		enabled, err := boolean(get, on, true)
		if err != nil || enabled {
			return strings.TrimSpace(get(size)), err
		}
		return "0", nil
	}, on, size)
}

// boolean reads a boolean variable.
func boolean(get func(string) string, name string, fallback bool) (bool, error) {
	if get(name) == "" {
		return fallback, nil
	}
	v, err := conf.ParseBool(get(name))
	if err != nil {
		return fallback, fmt.Errorf("%s = %s: %w", name, get(name), err)
	}
	return v, nil
}

// logLevel reads LOG_LEVEL, which also allows trace, warning and upper case.
func logLevel(get func(string) string) (string, error) {
	level := strings.ToLower(strings.TrimSpace(get("LOG_LEVEL")))
	switch level {
	case "trace":
		return "debug", nil
	case "warning":
		return "warn", nil
	}
	return level, nil
}

// subscriptionMode reads DEFAULT_SUBSCRIPTION_MODE, in which new-only means new.
func subscriptionMode(get func(string) string) (string, error) {
	mode := strings.ToLower(strings.TrimSpace(get("DEFAULT_SUBSCRIPTION_MODE")))
	if mode == "new-only" {
		return "new", nil
	}
	return mode, nil
}

func logFormat(get func(string) string) (string, error) {
	asJSON, err := boolean(get, "QUEEN_LOG_JSON", true)
	if asJSON {
		return "json", err
	}
	return "text", err
}

func autopilot(get func(string) string) (string, error) {
	mode := strings.ToLower(strings.TrimSpace(get("QUEEN_POP_AUTOPILOT")))
	if on, err := conf.ParseBool(mode); err == nil {
		return map[bool]string{true: "on", false: "off"}[on], nil
	}
	return mode, nil
}

// meshPeers reads the peers, unless QUEEN_SYNC_ENABLED is off.
func meshPeers(get func(string) string) (string, error) {
	enabled, err := boolean(get, "QUEEN_SYNC_ENABLED", true)
	if err != nil || !enabled {
		return "", err
	}
	return cmp.Or(get("QUEEN_MESH_PEERS"), get("QUEEN_UDP_PEERS")), nil
}

// queenDatabase describes the variables with which Queen names a PostgreSQL database.
type queenDatabase struct {
	prefix               string
	host, password, name string   // defaults
	names                []string // variables that name the database; the first one set wins
}

var (
	queenBrokerDatabase = queenDatabase{
		prefix: "PG_", host: "localhost", password: "postgres", name: "postgres", names: []string{"PG_DATABASE", "PG_DB"},
	}
	queenProxyDatabase = queenDatabase{
		prefix: "PXDB_", name: "queen_proxy", names: []string{"PXDB_DB"},
	}
)

func (d queenDatabase) variable(name string) string { return d.prefix + name }

func (d queenDatabase) address() conf.Option {
	names := []string{d.variable("HOST"), d.variable("PORT"), d.variable("USER"), d.variable("PASSWORD")}
	return conf.EnvFunc(d.dsn, append(names, d.names...)...)
}

// dsn builds an address from the variables.
func (d queenDatabase) dsn(get func(string) string) (string, error) {
	host, port := cmp.Or(strings.TrimSpace(get(d.variable("HOST"))), d.host), cmp.Or(strings.TrimSpace(get(d.variable("PORT"))), "5432")
	if host == "" {
		return "", fmt.Errorf("%s is missing: want the host of the database beside its other variables", d.variable("HOST"))
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return "", fmt.Errorf("%s = %s: want 1..65535", d.variable("PORT"), port)
	}
	name := d.name
	for _, v := range d.names {
		if get(v) != "" {
			name = get(v)
			break
		}
	}
	u := url.URL{
		Scheme: "postgres", Path: "/" + name,
		User: url.UserPassword(cmp.Or(get(d.variable("USER")), "postgres"), cmp.Or(get(d.variable("PASSWORD")), d.password)),
	}
	more := url.Values{}
	if strings.HasPrefix(host, "/") { // the folder of a socket
		more.Set("host", host)
		more.Set("port", port)
	} else {
		hosts := strings.Split(host, ",")
		for i, h := range hosts {
			hosts[i] = net.JoinHostPort(strings.TrimSpace(h), port)
		}
		u.Host = strings.Join(hosts, ",")
	}
	u.RawQuery = more.Encode()
	return u.String(), nil
}

func (d queenDatabase) tls() conf.Option {
	return conf.EnvFunc(func(get func(string) string) (string, error) {
		use, err1 := boolean(get, d.variable("USE_SSL"), false)
		verify, err2 := boolean(get, d.variable("SSL_REJECT_UNAUTHORIZED"), true)
		switch err := errors.Join(err1, err2); {
		case err != nil:
			return "", err
		case !use && get(d.variable("SSL_ROOT_CERT")) != "":
			return "", fmt.Errorf("%s is set without %s = true: want TLS, or no certificate", d.variable("SSL_ROOT_CERT"), d.variable("USE_SSL"))
		case get(d.variable("USE_SSL")) == "":
			return "", nil
		case !use:
			return "off", nil
		case verify || get(d.variable("SSL_ROOT_CERT")) != "": // a CA certificate implies verification
			return "verify", nil
		}
		return "insecure", nil
	}, d.variable("USE_SSL"), d.variable("SSL_REJECT_UNAUTHORIZED"), d.variable("SSL_ROOT_CERT"))
}

// inertVariables lists the Queen variables that have no effect here, and what replaces them. A name is the prefix plus one
// of the endings; a lone dash stands for the prefix alone.
var inertVariables = []struct{ instead, prefix, endings string }{
	{"the tenant comes from the gateway's signed token: broker.tenancy, broker.cell_keys", "QUEEN_", "TENANCY_HEADER KV_TRUSTED_PROXY"},
	{"the level is log.level, also by LOG_LEVEL", "RUST_LOG", "-"},
	{"rates are in /metrics and in the history of a queue", "QUEEN_LOG_", "RATES_MS TOPN_QUEUES"},
	{"brokers find each other, and themselves, among mesh.peers", "QUEEN_", "MESH_ADVERTISE_HOST"},
	{"caches are invalidated from the database every second", "QUEEN_", "CACHE_REFRESH_INTERVAL_MS"},

	{"parked polls are woken by events", "POP_WAIT_", "INITIAL_INTERVAL_MS BACKOFF_THRESHOLD BACKOFF_MULTIPLIER MAX_INTERVAL_MS"},
	{"claims start with partitions known to be ready", "QUEEN_", "POP_PENDING_GATE"},
	{"concurrent pops always share statements; on a busy broker a pop waits up to 5 ms for others", "QUEEN_POP_FUSION", "- _SHARDS _HOLD_MS _MAX_JOBS _CONCURRENCY"},
	{"concurrent acks always share statements; on a busy broker an ack waits up to 5 ms for others", "QUEEN_ACK_FUSION", "- _SHARDS _HOLD_MS"},
	{"the autopilot follows claim results and waiting consumers", "QUEEN_POP_AUTOPILOT_", "TARGET_AGE_MS DWELL_MS MAX_LANES BURST_CAP"},

	{"push batches size themselves, up to broker.bundle_partitions", "QUEEN_V2_FUSION_", "SHARDS HOLD_MS FRAMES MAX_INFLIGHT MIN_FRAMES MIN_WAIT_MS"},
	{"the compression level is fixed", "QUEEN_V2_", "ZSTD_LEVEL"},
	{"shared statements are in /metrics", "QUEEN_V2_", "BUNDLE_LOG"},
	{"ready partitions are known from pushes and from the change feed, always", "QUEEN_HOTLIST", `- _SHARDS _RESEED_MS _RESEED_FULL_MS
		_RESEED_WINDOW_MS _IDLE_SWEEP_MS _UNSERVED_TRIM_MS _TRACE`},
	{"statements are shared, and postgres.broker_pool bounds them; there is no admission to tune", "QUEEN_ADMISSION_", `INIT MIN MAX POOL_RESERVE NOSYNC_BUDGET
		SHARE_PUSH SHARE_POP SHARE_ACK SHARE_MAINT TICK_MS TRAIN_GAP_US TRACE`},

	{"tune retention with broker.retention_interval and broker.retention_batch_size", "QUEEN_RETENTION_", "DUE_CAP SAFETY_WALK_MS"},
	{"statistics are computed when they are asked for", "STATS_", "INTERVAL_MS"},
	{"retained bytes are counted with every change and summed within a second", "RETAINED_BYTES_", "INTERVAL_MS"},
	{"the history has a row per minute and queue with activity, written when the minute ends", "METRICS_", "FLUSH_MS"},

	{"the spool is not paced; broker.spool_max_bytes limits its size", "FILE_BUFFER_", "FLUSH_MS MAX_BATCH EVENTS_PER_FILE"},
	{"KV limits come from the plan", "QUEEN_KV_", `POOL_SIZE MAX_VALUE_BYTES MAX_KEY_BYTES MAX_OPS_PER_CALL MAX_KEYS_PER_CALL MAX_READ_BYTES PREFIX_LIMIT
		REQUIRE_GRANT READ_RATE READ_BURST WRITE_RATE WRITE_BURST CELL_RATE MAX_TENANTS USAGE_EVERY_MS QUOTA_REFRESH_MS QUOTA_RELEASE_PERCENT
		QUOTA_HOT_PERCENT STANDALONE_SHED_AFTER EXPIRE_EVERY_MS EXPIRE_BATCH`},
	{"timer limits come from the plan", "QUEEN_TIMERS_", "MAX_PAYLOAD_BYTES MAX_HORIZON_S MAX_OPS_PER_CALL"},
	{"timer limits come from the plan", "QUEEN_SWEEPER", `- _MIN_SLEEP_MS _MAX_SLEEP_MS _IDLE_MAX_SLEEP_MS _IDLE_AFTER_CYCLES _LEASE_MS _CLAIM_BATCH _CYCLE_MAX_ROWS _DUE_CAP
		_MAX_FIRE_BYTES _MAX_ATTEMPTS _PARALLELISM _ISOLATE_ON_PERMANENT _FIRE_RATE_PER_TENANT _BACKOFF_MIN_MS _BACKOFF_MAX_MS _TRANSIENT_BACKOFF_MS`},
	{"plans grant ephemeral queues and limit their rate", "QUEEN_EPHEMERAL_", "REQUIRE_GRANT RATE BURST"},
	{"set kafka.addr on the gateways", "QUEEN_", "KAFKA_EMBEDDED"},
	{"this protocol is not supported", "QUEEN_", "SQS_EMBEDDED S3_EMBEDDED"},
	{"it has no effect in Queen 1.x either", "QUEEN_", "SEG_PUSH_* SEG_POP_* VEGAS_* KV_ENABLED TIMERS_ENABLED"},
}

func declareInert(s *conf.Set) {
	for _, v := range inertVariables {
		var names []string
		for ending := range strings.FieldsSeq(v.endings) {
			names = append(names, v.prefix+strings.TrimPrefix(ending, "-"))
		}
		s.Inert(v.instead, names...)
	}
}
