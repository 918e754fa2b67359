-- Adds one gateway's new refusals to a cluster's counts.
-- KEYS 1 the counts, a hash
-- ARGV milliseconds to keep them, then per count: field, increment, Unix milliseconds of the last refusal
for i = 2, #ARGV, 3 do
  redis.call('HINCRBY', KEYS[1], ARGV[i], ARGV[i + 1])
  local at = ARGV[i] .. ':at'
  if tonumber(ARGV[i + 2]) > tonumber(redis.call('HGET', KEYS[1], at) or 0) then
    redis.call('HSET', KEYS[1], at, ARGV[i + 2])
  end
end
return {redis.call('PEXPIRE', KEYS[1], ARGV[1])}
