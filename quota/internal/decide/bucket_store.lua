-- Loading and saving a bucket. stored.go declares its value.

local SHARE_GATEWAY = 0 -- the owner of the lease in which the producers' share is stored
local EXCESS_GATEWAY = -1 -- the same for the excess

-- share_from_lease restores the share of a bucket that has not been refilled yet.
local function share_from_lease(b, lease)
  local share = read_share(lease.sequence, 0)
  b.share, share.expires = share, lease.expires
  refill_share(b, now - b.at)
end

-- share_to_lease is the reverse.
local function share_to_lease(b)
  local share = b.share
  return {gateway = SHARE_GATEWAY, tokens = 0, expires = share.expires, sequence = append_share(nil, share)}
end

-- load_bucket returns a bucket as of now. A new one is full.
local function load_bucket(key, rate)
  local value = redis.call('GET', key)
  local array = value and cmsgpack.unpack(value) or {}
  local b = value and read_bucket(array, 0) or {
    level = rate.burst, remainder = 0, at = now, per_second = rate.per_second, burst = rate.burst,
    backlog = 0, backlog_at = 0, ack_backlog = 0, ack_backlog_at = 0, withheld = 0, dirty = true,
  }
  local entries = read_leases(b, array, BUCKET_SIZE)
  b.key, b.excess = key, entries[EXCESS_GATEWAY] and entries[EXCESS_GATEWAY].sequence or 0
  if entries[SHARE_GATEWAY] then share_from_lease(b, entries[SHARE_GATEWAY]) end
  b.overflow, b.tick = {}, floor(max(now, b.at) / SPEND_TICK)
  expire_leases(b, refill_until) -- the capacity rises at each expiry
  refill_until(b, now)
  if entries[OVERFLOW_GATEWAY] then restore_overflow(b, entries[OVERFLOW_GATEWAY]) end
  return b
end

-- save_bucket stores a bucket until a minute after it is full again.
local function save_bucket(b)
  if not b.dirty then return end
  local until_full = 30 * DAY_MS
  if b.per_second > 0 then until_full = min(until_full, floor((b.burst - b.level + b.excess) * 1000 / b.per_second)) end
  local array = append_leases(append_bucket(nil, b), b)
  if b.excess > 0 then
    append_lease(array, {gateway = EXCESS_GATEWAY, tokens = 0, expires = now + until_full * 1000, sequence = b.excess})
  end
  if b.share then append_lease(array, share_to_lease(b)) end
  if b.leased > 0 and #b.overflow > 0 then append_lease(array, overflow_to_lease(b)) end
  redis.call('SET', b.key, cmsgpack.pack(array), 'PX', digits(until_full + MINUTE_MS))
end
