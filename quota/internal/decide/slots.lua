-- The steps of a decision for poll slots. They are a quota without usage: a gateway's reservation covers its parked polls and its
-- lease.
--
-- Each gateway also has a sorted set with that many members, which is how 0.11.0 counts slots. The members are 1 to n, and the score
-- of 1 is the gateway's first deadline. keys.slot_holders lists those gateways, scored by the time at which their slots expire.

local MAX_NEW_MEMBERS = 1000 -- per call, which bounds its time after Redis has lost its data

local function load_slots()
  local q = load_quota(keys.slots)
  q.known_at, q.reserved_by_others = now, 0
  local prefix = string.sub(keys.own_slots, 1, -#gateway - 1)
  local holders = redis.call('ZRANGE', keys.slot_holders, 0, -1, 'WITHSCORES')
  for i = 1, #holders, 2 do
    local holder, expires = holders[i], tonumber(holders[i + 1])
    local key = prefix .. holder
    if expires <= now or tonumber(holder) == call.predecessor then
      redis.call('UNLINK', key)
      redis.call('ZREM', keys.slot_holders, holder)
    elseif holder ~= gateway then
      local deadline = tonumber(redis.call('ZRANGE', key, 0, 0, 'WITHSCORES')[2]) or math.huge
      q.reserved_by_others = q.reserved_by_others + (q.reserved_by[tonumber(holder)] or redis.call('ZCARD', key))
      q.until_free = min(q.until_free or DAY_MS * 1000, max(0, deadline - now))
    end
  end
  return q
end

local function update_slots(q, quota)
  update_reservation(q, quota)
  q.own_until_free = quota.until_free
end

local function take_slot(q, quota)
  reserve(q, quota, quota.amount)
  if quota.amount > 0 then q.own_until_free = min(q.own_until_free, quota.timeout) end
end

local function save_slots(q)
  save_quota(q, MINUTE_MS)
  if q.reserved == 0 then
    redis.call('UNLINK', keys.own_slots)
    redis.call('ZREM', keys.slot_holders, gateway)
    return
  end
  local members = redis.call('ZCARD', keys.own_slots)
  for i = q.reserved + 1, members do redis.call('ZREM', keys.own_slots, i) end
  for i = max(2, members + 1), min(q.reserved, members + MAX_NEW_MEMBERS) do redis.call('ZADD', keys.own_slots, '+inf', i) end
  redis.call('ZADD', keys.own_slots, digits(now + q.own_until_free), 1)
  redis.call('ZADD', keys.slot_holders, digits(now + MAX_LEASE_TTL), gateway)
  redis.call('PEXPIRE', keys.slot_holders, MINUTE_MS)
  redis.call('PEXPIRE', keys.own_slots, MINUTE_MS)
end
