-- Records a measurement of a cluster's storage, which includes everything stored before it was requested.
--
-- KEYS  the storage hash, whose fields decide/quotas.lua describes
-- ARGV  a time in microseconds of Redis's clock, or "" for TIME; how long before that the measurement was requested; its bytes;
--       the plan's limit; 1 if the measurement blocks pushes
--
-- It unblocks pushes at 90 % of the limit, or if that has changed. Near the limit it recalls the leases, which add up to at
-- most 1/64 of it. It ignores a measurement that is older than the last.

local at, measured, limit = time_of(ARGV[1]) - ARGV[2], tonumber(ARGV[3]), tonumber(ARGV[4])

local usage, included, blocked, edited = measured, {}, '0', false
local fields = redis.call('HGETALL', KEYS[1])
for i = 1, #fields, 2 do
  local name, value = fields[i], fields[i + 1]
  if name == 'at' and at <= tonumber(value) then return {0} end
  if name == 'blocked' then blocked = value end
  if name == 'most' then edited = tonumber(value) ~= limit end
  local tick = string.match(name, '^d:(%d+)$')
  if tick and tonumber(tick) < floor(at / TICK) then
    included[#included + 1] = name
  elseif tick then
    usage = usage + value
  end
end
if #included > 0 then redis.call('HDEL', KEYS[1], unpack(included)) end

if ARGV[5] == '1' then
  blocked = '1'
elseif edited or usage <= floor(limit / 100) * 90 + floor(limit % 100 * 90 / 100) then
  blocked = '0'
end
redis.call('HSET', KEYS[1], 'at', digits(at), 'measured', digits(measured), 'total', digits(usage), 'blocked', blocked, 'most', digits(limit))
redis.call('PEXPIRE', KEYS[1], DAY_MS)
if usage >= limit - limit / 64 then redis.pcall('PUBLISH', string.match(KEYS[1], '^[^{]*') .. 'recalls', KEYS[1]) end
return {1}
