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
  if not value then
    return {
      level = rate.burst, remainder = 0, at = now, per_second = rate.per_second, burst = rate.burst,
      backlog = 0, backlog_at = 0, ack_backlog = 0, ack_backlog_at = 0, withheld = 0,
      leases = {}, leased = 0, excess = 0, dirty = true,
    }
  end
  local array = cmsgpack.unpack(value)
  local b = read_bucket(array, 0)
  b.leases, b.leased, b.excess = {}, 0, 0
  for offset = BUCKET_SIZE, #array - 1, LEASE_SIZE do
    local lease = read_lease(array, offset)
    if lease.gateway == SHARE_GATEWAY then
      share_from_lease(b, lease)
    elseif lease.gateway == EXCESS_GATEWAY then
      b.excess = lease.sequence
    else
      b.leases[#b.leases + 1], b.leased = lease, b.leased + lease.tokens
      if lease.gateway == gateway_id and lease.expires > now then b.own_lease = lease end
    end
  end
  refill(b)
  return b
end

-- save_bucket stores a bucket until a minute after it is full again. b must not be used afterwards.
local function save_bucket(key, b)
  if not b.dirty then return end
  local until_full = 30 * DAY_MS
  if b.per_second > 0 then until_full = min(until_full, floor((b.burst - b.level + b.excess) * 1000 / b.per_second)) end
  if b.excess > 0 then
    b.leases[#b.leases + 1] = {gateway = EXCESS_GATEWAY, tokens = 0, expires = now + until_full * 1000, sequence = b.excess}
  end
  if b.share then b.leases[#b.leases + 1] = share_to_lease(b) end
  local array = append_bucket(nil, b)
  for i = 1, #b.leases do append_lease(array, b.leases[i]) end
  redis.call('SET', key, cmsgpack.pack(array), 'PX', digits(until_full + MINUTE_MS))
end
