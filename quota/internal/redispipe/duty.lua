-- Elects the gateway that measures the storage of a cell's clusters.
-- KEYS 1 clusters served lately, by when  2 the gateway that asks
-- ARGV now or "" for TIME, gateway, microseconds for which it has the duty, then the clusters that it served; with 0 it
--      gives the duty up
--
-- Answers whether the gateway has the duty, the time, and if it has, all clusters.
local now = time_of(ARGV[1])
local span = tonumber(ARGV[3])
local holder = redis.call('HMGET', KEYS[2], 'gateway', 'until')
local mine = holder[1] == ARGV[2]
if span == 0 then
  if mine then redis.call('UNLINK', KEYS[2]) end
  return {0, digits(now)}
end
for i = 4, #ARGV do redis.call('ZADD', KEYS[1], digits(now), ARGV[i]) end
redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', '(' .. digits(now - 60e6))
redis.call('PEXPIRE', KEYS[1], 120000)
if not mine and holder[1] and tonumber(holder[2]) > now then return {0, digits(now)} end
redis.call('HSET', KEYS[2], 'gateway', ARGV[2], 'until', digits(now + span))
redis.call('PEXPIRE', KEYS[2], 120000)
local answer = redis.call('ZRANGE', KEYS[1], 0, -1)
table.insert(answer, 1, digits(now))
table.insert(answer, 1, 1)
return answer
