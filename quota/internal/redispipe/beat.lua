-- Records a gateway's heartbeat.
-- KEYS 1 gateways  2 what a probe writes  3 which state this is
-- ARGV now or "" for TIME, gateway, "beat" or "probe", a new name for the state, then gateways that are known to live without
--      Redis
--
-- A degraded gateway only probes, with a write: a heartbeat whose reply is too late must not count. Returns the number of
-- gateways; those missing (silent for three seconds); those declared dead (eight seconds) in the last half minute; and the
-- identity of the data; then the gateways that are neither missing nor dead. A gateway known to be degraded stays missing, as if its
-- heartbeat were five seconds old. The identity changes when Redis loses its data, or after two minutes without any heartbeat.
--
-- A heartbeat also publishes the gateway's name on the channel of recalls, which shows that its recalls arrive.
local now = time_of(ARGV[1])
if ARGV[3] == 'probe' then
  redis.call('SET', KEYS[2], ARGV[2], 'PX', 60000)
else
  redis.call('SET', KEYS[3], ARGV[4], 'NX')
  redis.call('PEXPIRE', KEYS[3], 120000)
  redis.call('ZADD', KEYS[1], digits(now), ARGV[2])
  redis.pcall('PUBLISH', string.match(KEYS[1], '^[^{]*') .. 'recalls', ARGV[2])
end
for i = 5, #ARGV do redis.call('ZADD', KEYS[1], 'GT', digits(now - 5e6), ARGV[i]) end
redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', '(' .. digits(now - 30e6))
redis.call('PEXPIRE', KEYS[1], 120000)
local function silent(us) return redis.call('ZCOUNT', KEYS[1], '-inf', '(' .. digits(now - us)) end
local dead = silent(8e6)
local reply = {redis.call('ZCARD', KEYS[1]) - dead, silent(3e6) - dead, dead, tonumber(redis.call('GET', KEYS[3]) or 0)}
for i, name in ipairs(redis.call('ZRANGEBYSCORE', KEYS[1], digits(now - 3e6), '+inf')) do reply[4 + i] = tonumber(name) end
return reply
