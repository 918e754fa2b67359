-- Elects the gateway that measures the storage of a cell's clusters, and drops the clusters that are no longer served.
-- KEYS 1 clusters served lately, by when  2 the gateway that asks
-- ARGV now or "" for TIME, gateway, microseconds for which it has the duty (with 0 it gives the duty up), microseconds for which
--      a cluster counts as served
--
-- Answers whether the gateway has the duty, and the time.
local now = time_of(ARGV[1])
local span = tonumber(ARGV[3])
local holder = redis.call('HMGET', KEYS[2], 'gateway', 'until')
local mine = holder[1] == ARGV[2]
if span == 0 then
  if mine then redis.call('UNLINK', KEYS[2]) end
  return {0, now}
end
redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', '(' .. digits(now - ARGV[4]))
if not mine and holder[1] and tonumber(holder[2]) > now then return {0, now} end
redis.call('HSET', KEYS[2], 'gateway', ARGV[2], 'until', digits(now + span))
redis.call('PEXPIRE', KEYS[2], 120000)
return {1, now}
