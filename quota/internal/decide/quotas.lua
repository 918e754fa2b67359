-- The steps of a decision for the storage and monthly quotas. quota is a Quota of the call, and q its state.
--
-- Each is stored as a hash, which the scripts redispipe.Measured and redispipe.Month also write:
--   total      the usage
--   at         when the usage was measured or loaded; without it, total is only what gateways have reported
--   g          a list of storedReservation
--   l          a list of storedLease: the parts of those reservations that are leases
--   measured   storage: the last measurement
--   d:TICK     storage: the bytes stored in that tick, which count until a later measurement includes them
--   blocked    storage: 1 while pushes are blocked
--   most       storage: the limit that blocked refers to
--   c:GATEWAY  month: that gateway's part of the usage

local function load_quota(key)
  local usage, at, reservations, leases, measured, blocked, block_limit, own_usage =
    unpack(redis.call('HMGET', key, 'total', 'at', 'g', 'l', 'measured', 'blocked', 'most', 'c:' .. gateway))
  local q = {
    key = key, usage = tonumber(usage or 0), known_at = tonumber(at), own_usage = tonumber(own_usage or 0),
    measured = tonumber(measured or 0), blocked = blocked == '1', block_limit = tonumber(block_limit),
    reserved = 0, epoch = false, -- this gateway's reservation; it has none while epoch is false
    reserved_by_others = 0, other_reservations = {}, reserved_by = {},
    stored_by_tick = {}, -- bytes that this batch has added
  }
  local array = reservations and cmsgpack.unpack(reservations) or {}
  for offset = 0, #array - 1, RESERVATION_SIZE do
    local reservation = read_reservation(array, offset)
    if reservation.gateway == gateway_id then
      q.reserved, q.epoch = reservation.amount, reservation.epoch
    elseif reservation.expires > now then
      q.reserved_by_others = q.reserved_by_others + reservation.amount
      q.reserved_by[reservation.gateway] = reservation.amount
      append_reservation(q.other_reservations, reservation)
    end
  end
  read_leases(q, leases and cmsgpack.unpack(leases) or {}, 0)
  expire_leases(q)
  return q
end

local function save_quota(q, ttl)
  if not q.dirty then return end
  local reservations = q.other_reservations
  if q.epoch then
    append_reservation(reservations, {gateway = gateway_id, epoch = q.epoch, amount = q.reserved, expires = now + RESERVATION_TTL})
  end
  local changed = q.own_usage_changed and {'c:' .. gateway, digits(q.own_usage)}
    or q.block_changed and {'blocked', q.blocked and '1' or '0', 'most', digits(q.block_limit)}
    or {}
  local leases = cmsgpack.pack(append_leases({}, q))
  redis.call('HSET', q.key, 'g', cmsgpack.pack(reservations), 'l', leases, 'total', digits(q.usage), unpack(changed))
  for tick, bytes in pairs(q.stored_by_tick) do redis.call('HINCRBY', q.key, 'd:' .. digits(tick), digits(bytes)) end
  redis.call('PEXPIRE', q.key, ttl)
end

-- reservation_outdated reports whether a later call of this gateway has already replaced its reservation.
local function reservation_outdated(q, quota) return quota and q.epoch and q.epoch > quota.epoch end

-- reserve adds an amount to this gateway's reservation.
local function reserve(q, quota, amount)
  if amount > 0 then q.reserved, q.epoch, q.dirty = q.reserved + amount, quota.epoch, true end
end

-- update_reservation applies the reported change. A reservation of an earlier epoch may have missed changes, so it is replaced.
local function update_reservation(q, quota)
  if quota.lease then renew_lease(q, quota.lease) end
  q.drift = 0
  if q.epoch == quota.epoch then
    if quota.reserved_change ~= 0 then q.reserved, q.dirty = max(0, q.reserved + quota.reserved_change), true end
  elseif q.epoch or quota.reserved > 0 then
    q.drift = q.reserved + quota.reserved_change - quota.reserved
    q.reserved, q.epoch, q.dirty = quota.reserved, quota.epoch, true
  end
end

local function update_storage(q, quota)
  update_reservation(q, quota)
  local max_age = now - floor((q.known_at or 0) / TICK) * TICK -- the last measurement includes older bytes
  local stored = recent_ticks(quota.stored, max_age)
  local included = #stored
  while included > 0 and stored[included - 1] <= max_age do included = included - 2 end
  if included < #stored then
    local bytes, tick = stored[#stored] - (stored[included] or 0), floor((now - stored[#stored - 1]) / TICK) -- all are dated by the last
    q.usage, q.stored_by_tick[tick], q.dirty = q.usage + bytes, (q.stored_by_tick[tick] or 0) + bytes, true
  end
  if quota.min_usage > q.usage then q.usage, q.dirty = quota.min_usage, true end
  if q.block_limit ~= quota.limit then -- the plan has changed
    q.blocked, q.block_limit = q.known_at and q.measured >= quota.limit, quota.limit
    q.block_changed, q.dirty = true, true
  elseif quota.block and not q.blocked then
    q.blocked, q.block_changed, q.dirty = true, true, true
  end
end

local function update_month(q, quota)
  update_reservation(q, quota)
  if quota.own_usage > q.own_usage then
    q.usage = q.usage + quota.own_usage - q.own_usage
    q.own_usage, q.own_usage_changed, q.dirty = quota.own_usage, true, true
  end
  if q.usage + q.reserved_by_others + q.reserved < quota.min_usage then q.known_at = nil end -- Redis has lost some of it
end

-- remaining is the part of a quota that is neither used nor reserved.
local function remaining(q, quota) return quota.limit - q.usage - q.reserved_by_others - q.reserved end

local function check_quota(q, quota, lacks_room)
  local over = check_leased(q, quota.mode, lacks_room)
  local leased_by_others = over and 0 or q.leased - (q.own_lease and q.own_lease.tokens or 0)
  return {
    over = over, known = q.known_at, taken = q.usage + max(0, q.reserved_by_others - leased_by_others),
    blocked = q.blocked, own_usage = q.own_usage, until_free = q.until_free or 0, drift = q.drift, lease = false,
  }
end

-- check_storage returns a QuotaReply. The request that crosses the limit passes if it ends at most a tenth above it.
local function check_storage(q, quota)
  local rest = remaining(q, quota)
  return check_quota(q, quota, q.blocked or rest <= 0 or rest + floor(quota.limit / 10) < quota.amount)
end

-- check_count returns a QuotaReply for the month or for poll slots. The whole request must fit.
local function check_count(q, quota) return check_quota(q, quota, remaining(q, quota) < quota.amount) end

-- top_up_quota adds to this gateway's lease, which is a part of its reservation.
local function top_up_quota(q, quota, result)
  local lease, rest = quota.lease, remaining(q, quota)
  local available = lease and floor(rest / quota.lease_divisor) - lease.keep
  result.lease = top_up_lease(q, lease, rest < 0 or q.blocked or not q.known_at, available)
  if lease then reserve(q, quota, result.lease.granted) end
end
