-- The steps of a decision for rates. rate is a Rate of the call, b its bucket and result its RateReply.

local buckets = {} -- in the order of call.rates, which is the same for all calls of a batch

-- configure_bucket applies the call's plan and its view of the fleet.
local function configure_bucket(b, rate)
  if b.withheld > 0 and call.connected == call.gateways then
    if call.release_withheld then b.level = b.level + b.withheld end
    b.withheld, b.dirty = 0, true
  end
  if b.per_second ~= rate.per_second or b.burst ~= rate.burst then
    -- The level is kept. Everything that was computed at the old rate is dropped.
    b.per_second, b.burst, b.remainder, b.withheld = rate.per_second, rate.burst, 0, 0
    b.backlog, b.backlog_at, b.ack_backlog, b.ack_backlog_at = 0, 0, 0, 0
    b.level, b.dirty = max(min(b.level, capacity(b)), rate.floor), true
  end
  if b.share then
    b.share.capacity = rate.share_capacity
    bound_share(b)
  end
end

local function load_rates(rates)
  for i = 1, #rates do
    buckets[i] = buckets[i] or load_bucket(KEYS[FIXED_KEYS + i], rates[i])
    configure_bucket(buckets[i], rates[i])
  end
end

-- leases_outdated reports whether a later call of this gateway has already renewed a lease.
local function leases_outdated(rates)
  for i = 1, #rates do
    local update, lease = rates[i].update, buckets[i].own_lease
    if update and lease and update.lease_sequence > 0 and update.lease_sequence <= lease.sequence then return true end
  end
  return false
end

-- resize_lease adds tokens, which may be negative, to this gateway's lease.
local function resize_lease(b, tokens)
  b.own_lease.tokens, b.leased, b.dirty = b.own_lease.tokens + tokens, b.leased + tokens, true
end

local function renew_lease(b, update)
  if not b.own_lease then
    b.own_lease = {gateway = gateway_id, tokens = 0}
    b.leases[#b.leases + 1] = b.own_lease
  end
  b.own_lease.expires, b.own_lease.sequence = now + LEASE_TTL, update.lease_sequence
  resize_lease(b, update.lease_left - b.own_lease.tokens)
end

-- refund returns unused tokens and shortens the backlogs.
local function refund(b, tokens)
  if b.share and is_message_share(b, b.share.capacity) then b.share.level = b.share.level + tokens end
  b.level, b.dirty = b.level + tokens, true
  if b.level >= capacity(b) then b.level, b.remainder = capacity(b), 0 end
  b.backlog, b.ack_backlog = max(0, b.backlog - tokens), max(0, b.ack_backlog - tokens)
end

local function update_bucket(b, rate, update)
  if update.lease_sequence > 0 then renew_lease(b, update) end
  if update.has_ceiling then
    b.level, b.withheld, b.dirty = min(b.level, update.ceiling), 0, true
    if b.share then b.share.level = min(b.share.level, max(0, update.ceiling)) end
  end
  if b.level > capacity(b) then b.level, b.remainder = capacity(b), 0 end
  if update.refund > 0 then refund(b, update.refund) end
  if b.share then bound_share(b) end
  if update.open_share then open_share(b, rate, 0) end
  if update.debit > 0 and b.level >= rate.floor then
    b.level, b.dirty = b.level - update.debit, true
    if b.level < rate.floor then b.level, b.remainder = rate.floor, 0 end
  end
  if update.excess ~= 0 then b.excess, b.dirty = max(0, b.excess + update.excess), true end
  if update.backlog > 0 then extend_backlog(b, update.backlog) end
end

local function update_rates(rates)
  for i = 1, #rates do
    if rates[i].update then update_bucket(buckets[i], rates[i], rates[i].update) end
  end
end

-- check_rates returns a RateReply for each rate.
local function check_rates(rates)
  local results = {}
  for i = 1, #rates do
    local rate, b = rates[i], buckets[i]
    local fits = level_beside_share(b) + rate.from_lease >= rate.need + owed_before(b, rate) or share_covers(b, rate)
    results[i] = {
      over = apply_mode(rate.mode, rate.too_large or not fits),
      level = b.level + rate.from_lease,
      excess = b.excess,
      remainder = b.remainder,
      refill_rate = refill_rate(b),
      backlog = backlog_left(b, b.backlog, b.backlog_at),
      ack_backlog = backlog_left(b, b.ack_backlog, b.ack_backlog_at),
      share_level = b.share and b.share.level or 0,
      share_ttl = b.share and b.share.expires - now or 0,
      granted = 0,
    }
  end
  return results
end

-- join_backlogs queues a refused request at every rate that it must wait for, or its retry would be refused by the next one.
-- A key that is over its own rate does not join its cluster's backlogs.
local function join_backlogs(rates, results)
  local first -- the rate that the client is told about
  for i = 1, #rates do
    local rate = rates[i]
    if results[i].over and rate.mode == ENFORCE then
      first = first or rate
      if first.too_large then return end
      local joins = not rate.too_large and owed_before(buckets[i], rate) == 0 and (rate.per_key or not first.per_key)
      if joins then join_backlog(buckets[i], rate, results[i]) end
    end
  end
end

-- take_tokens charges an admitted request. A rate that it exceeds in shadow mode is not charged.
local function take_tokens(rates, results)
  for i = 1, #rates do
    local rate, b = rates[i], buckets[i]
    if rate.mode ~= SKIP and not rate.debited_later and not results[i].over then
      local from_bucket = rate.amount - rate.from_lease
      b.level, b.dirty = b.level - from_bucket, true
      if rate.from_lease > 0 then resize_lease(b, -rate.from_lease) end
      if share_covers(b, rate) then
        b.share.level = b.share.level - from_bucket
        if b.level < b.burst / 2 then open_share(b, rate) end
      elseif b.level < 0 and is_message_share(b, rate.share_capacity) then
        open_share(b, rate, b.level) -- a producer's overdraft, which a share that opened later would forgive
      end
      b.excess = max(0, b.excess + rate.excess)
    end
  end
end

-- grant_leases moves the wanted tokens from the buckets to this gateway's leases, as far as there are any.
local function grant_leases(rates, results)
  for i = 1, #rates do
    local update, b = rates[i].update, buckets[i]
    if update and update.lease_wanted > 0 then
      local granted = max(0, min(update.lease_wanted, level_beside_share(b)))
      b.level, results[i].granted = b.level - granted, granted
      resize_lease(b, granted)
    end
  end
end
