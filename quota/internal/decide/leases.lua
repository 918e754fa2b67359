-- The steps of a decision for leases, which quota/redis_lease.go explains. A pool is the state of a bucket or a quota, with:
--   key        its key in Redis, which names it in a recall
--   leases     a list of storedLease
--   leased     the sum of their tokens
--   own_lease  the calling gateway's, if it has one
--   recall     while its leases are recalled, the entry of RECALL_GATEWAY
--   dirty      whether it must be saved

local RECALL_GATEWAY = -2
local RECALL_PAUSE = SECOND -- between a recall and the next lease, which bounds the recalls that a tenant can cause

-- read_leases reads the leases that follow an offset. It returns the entries of gateways below 1, which hold other data.
local function read_leases(pool, array, first)
  local entries = {}
  pool.leases, pool.leased = {}, 0
  for offset = first, #array - 1, LEASE_SIZE do
    local lease = read_lease(array, offset)
    if lease.gateway < 1 then
      entries[lease.gateway] = lease
    else
      if lease.gateway == call.predecessor then lease.expires = min(lease.expires, now) end
      if lease.gateway == gateway_id and lease.expires > now then pool.own_lease = lease end
      pool.leases[#pool.leases + 1], pool.leased = lease, pool.leased + lease.tokens
    end
  end
  pool.recall = entries[RECALL_GATEWAY]
  return entries
end

local function append_leases(array, pool)
  for i = 1, #pool.leases do append_lease(array, pool.leases[i]) end
  if pool.recall then append_lease(array, pool.recall) end
  return array
end

local function expires_later(a, b) return a.expires > b.expires end

-- expire_leases counts expired leases as spent, oldest first, and ends a recall. It calls advance(pool, time) before each.
local function expire_leases(pool, advance)
  local leases, recall = pool.leases, pool.recall
  if #leases > 1 then table.sort(leases, expires_later) end
  while #leases > 0 and leases[#leases].expires <= now do
    local expired = table.remove(leases)
    if advance then advance(pool, expired.expires) end
    pool.leased, pool.dirty = pool.leased - expired.tokens, true
  end
  if recall and (recall.expires <= now or pool.leased == 0 and recall.sequence + RECALL_PAUSE <= now) then pool.recall = nil end
end

-- resize_lease adds tokens, which may be negative, to this gateway's lease.
local function resize_lease(pool, tokens)
  pool.own_lease.tokens, pool.leased, pool.dirty = pool.own_lease.tokens + tokens, pool.leased + tokens, true
end

-- renew_lease reduces this gateway's lease to the part that it keeps, and returns its size before that.
local function renew_lease(pool, lease)
  if not pool.own_lease then
    pool.own_lease = {gateway = gateway_id, tokens = 0}
    pool.leases[#pool.leases + 1] = pool.own_lease
  end
  local size = pool.own_lease.tokens
  pool.own_lease.expires, pool.own_lease.sequence = now + call.lease_ttl, lease.sequence
  resize_lease(pool, lease.keep - size)
  return size
end

-- recall_leases asks the holders to return their leases, once. Redis may forbid publishing, so an error is ignored.
local function recall_leases(pool)
  if pool.leased == 0 or pool.recall then return end
  pool.recall, pool.dirty = {gateway = RECALL_GATEWAY, tokens = 0, expires = now + MAX_LEASE_TTL, sequence = now}, true
  redis.pcall('PUBLISH', string.match(pool.key, '^[^{]*') .. 'recalls', pool.key)
end

-- check_leased is apply_mode for a limit that may be leased. While a recall may still make room, the request is neither admitted
-- nor over the limit.
local function check_leased(pool, mode, over)
  if not apply_mode(mode, over) then return false end
  if pool.leased == 0 then return true end
  recall_leases(pool)
  if call.recall_wait == 0 or now >= pool.recall.sequence + call.recall_wait then return true end
  recalling = true
  return false
end

-- top_up_lease recalls the leases of a scarce limit, and otherwise adds up to the available amount to this gateway's lease. It
-- returns a LeaseReply if the call has a lease.
local function top_up_lease(pool, lease, scarce, available)
  if scarce then recall_leases(pool) end
  if not lease then return false end
  local granted = 0
  if not scarce and not pool.recall then granted = max(0, min(lease.wanted - lease.keep, available)) end
  resize_lease(pool, granted)
  return {granted = granted, recalled = pool.recall}
end
