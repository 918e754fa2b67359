-- Loads a month's usage from the control database.
--
-- KEYS  the month's hash, whose fields decide/quotas.lua describes
-- ARGV  pairs of a gateway and its part of the usage
--
-- A gateway's part never decreases, so a stale row changes nothing.

local added = 0
for i = 1, #ARGV, 2 do
  local field, loaded = 'c:' .. ARGV[i], tonumber(ARGV[i + 1])
  local known = tonumber(redis.call('HGET', KEYS[1], field) or 0)
  if loaded > known then
    redis.call('HSET', KEYS[1], field, digits(loaded))
    added = added + loaded - known
  end
end
if added > 0 then redis.call('HINCRBY', KEYS[1], 'total', digits(added)) end
redis.call('HSET', KEYS[1], 'at', 1)
redis.call('PEXPIRE', KEYS[1], 40 * DAY_MS)
return {1}
