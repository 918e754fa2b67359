-- Changes a cluster's queue and partition names, a chunk at a time so that no call blocks Redis for long. decide/names.lua reserves
-- names, and describes their scores.
--
-- KEYS  the state of the names; the queues; then the partitions of each queue in ARGV
-- ARGV  the time, or "" for Redis's clock; the operation; the start of the listing; the number of queues; then for each queue, its
--       name, the number of its partitions and their names
--
-- confirm  marks names as existing, after the broker has stored a push
-- release  ends one request's reservation of them, because its push stored nothing
-- listed   marks names as existing, because the listing found them
-- prune    removes the partitions of these queues that the listing did not find, unless they were reserved just before it
-- finish   does the same for the queues; it returns 1 after the time while there are more
-- delete   removes the queues and their partitions, except for reserved names

local now = time_of(ARGV[1])
local op, listing_start = ARGV[2], tonumber(ARGV[3])
local TTL = DAY_MS
local partitions_prefix = KEYS[2] .. ':'

-- A reservation outlives its request if a call to Redis timed out or its gateway died. A listing therefore ends those that are over
-- two seconds old. If the push was only slow, the broker still enforces the count.
local RESERVATION_GRACE = 2 * SECOND
local unlisted_from, unlisted_to = '(' .. digits(-listing_start), digits(listing_start - RESERVATION_GRACE + RESERVATION_TTL)

if op == 'finish' then
  local unlisted = redis.call('ZRANGEBYSCORE', KEYS[2], unlisted_from, unlisted_to, 'LIMIT', 0, 256)
  for _, queue in ipairs(unlisted) do
    redis.call('ZREM', KEYS[2], queue)
    redis.call('UNLINK', partitions_prefix .. queue)
  end
  if #unlisted == 256 then return {now, 1} end
  redis.call('HSET', KEYS[1], 'seeded', digits(now))
  redis.call('PEXPIRE', KEYS[1], TTL / 2) -- expires before the names, so that lost names count as unknown, not as free
  redis.call('PEXPIRE', KEYS[2], TTL)
  return {now, 0}
end

local position, generation = 5, 0
for q = 1, tonumber(ARGV[4]) do
  local queue, count, key = ARGV[position], tonumber(ARGV[position + 1]), KEYS[2 + q]
  if op == 'delete' then
    local reserved = redis.call('ZRANGEBYSCORE', key, '(0', '+inf', 'WITHSCORES')
    redis.call('UNLINK', key) -- unlike DEL, this does not block on a large set
    for i = 1, #reserved, 2 do redis.call('ZADD', key, reserved[i + 1], reserved[i]) end
    if #reserved > 0 then redis.call('PEXPIRE', key, TTL) end
    if tonumber(redis.call('ZSCORE', KEYS[2], queue) or 0) < 0 then
      if #reserved > 0 then -- the queue stays reserved for as long as its partitions
        redis.call('ZADD', KEYS[2], reserved[#reserved], queue)
      else
        redis.call('ZREM', KEYS[2], queue)
      end
    end
    generation = redis.call('HINCRBY', KEYS[1], 'generation', 1)
    if redis.call('PTTL', KEYS[1]) < 0 then redis.call('PEXPIRE', KEYS[1], TTL / 2) end
  elseif op == 'prune' then
    redis.call('ZREMRANGEBYSCORE', key, unlisted_from, unlisted_to)
  elseif op == 'release' then
    for i = position + 1, position + 1 + count do
      local from, name = key, ARGV[i]
      if i == position + 1 then from, name = KEYS[2], queue end
      local score = tonumber(redis.call('ZSCORE', from, name) or 0)
      if score > 0 then
        if score % 1000 > 1 then redis.call('ZADD', from, digits(score - 1), name) else redis.call('ZREM', from, name) end
      end
    end
  else
    local score = op == 'listed' and -listing_start or -now
    redis.call('ZADD', KEYS[2], 'LT', digits(score), queue)
    redis.call('PEXPIRE', KEYS[2], TTL)
    if count > 0 then
      for i = position + 2, position + 1 + count do redis.call('ZADD', key, 'LT', digits(score), ARGV[i]) end
      redis.call('PEXPIRE', key, TTL)
    end
  end
  position = position + 2 + count
end
return {now, generation}
