-- Keeps a gateway's poll slots alive, for a third of what the decision script would cost. decide/slots.lua describes the keys.
--
-- KEYS  the slot holders; this gateway's slots; the reservations
-- ARGV  the time, or "" for Redis's clock; the gateway; the microseconds for which the slots last
--
-- It returns the number of the gateway's slots.

redis.call('ZADD', KEYS[1], digits(time_of(ARGV[1]) + ARGV[3]), ARGV[2])
for _, key in ipairs(KEYS) do redis.call('PEXPIRE', key, 60e3) end
return {redis.call('ZCARD', KEYS[2])}
