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
    local cut = max(0, b.level - capacity(b)) -- it may have been spent from a lease already
    b.overflow[1] = (b.overflow[1] or 0) + cut
    b.level, b.dirty = max(b.level - cut, rate.floor - b.leased), true
  end
  if b.share then
    b.share.capacity = rate.share_capacity
    bound_share(b)
  end
end

local function load_rates(rates)
  for i = 1, #rates do buckets[i] = buckets[i] or load_bucket(KEYS[FIXED_KEYS + i], rates[i]) end
end

-- leases_outdated reports whether a later call of this gateway has already renewed a lease.
local function leases_outdated(rates)
  for i = 1, #rates do
    local lease, stored = rates[i].lease, buckets[i].own_lease
    if lease and stored and lease.sequence <= stored.sequence then return true end
  end
  return false
end

-- settle_lease gives the bucket the tokens that the gateway returns, and the refill that its spent tokens have missed.
local function settle_lease(b, rate, lease)
  local size = renew_lease(b, lease)
  local regained = min(size, lease.left + take_overflow(b, lease.spends))
  b.level = max(b.level + regained - lease.keep, min(b.level + size - lease.keep, rate.floor - b.leased))
end

-- refund returns unused tokens and shortens the backlogs.
local function refund(b, tokens)
  if b.share and is_message_share(b, b.share.capacity) then b.share.level = b.share.level + tokens end
  b.level, b.dirty = b.level + tokens, true
  if b.level >= capacity(b) then b.level, b.remainder = capacity(b), 0 end
  b.backlog, b.ack_backlog = max(0, b.backlog - tokens), max(0, b.ack_backlog - tokens)
end

local function update_bucket(b, rate, update)
  local lowest = rate.floor - b.leased
  if update.has_ceiling then
    b.level, b.withheld, b.dirty = min(b.level, update.ceiling - b.leased), 0, true
    if b.share then b.share.level = min(b.share.level, max(0, update.ceiling)) end
  end
  if update.refund > 0 then refund(b, update.refund) end
  if b.share then bound_share(b) end
  if update.open_share then open_share(b, rate, 0) end
  if update.debit > 0 and b.level >= lowest then
    b.level, b.dirty = b.level - update.debit, true
    if b.level < lowest then b.level, b.remainder = lowest, 0 end
  end
  if update.excess ~= 0 then b.excess, b.dirty = max(0, b.excess + update.excess), true end
  if update.backlog > 0 then extend_backlog(b, update.backlog) end
end

local function update_rates(rates)
  for i = 1, #rates do
    local rate, b = rates[i], buckets[i]
    if rate.lease then settle_lease(b, rate, rate.lease) end -- it was spent under the earlier plan
    configure_bucket(b, rate)
    if rate.update then update_bucket(b, rate, rate.update) end
  end
end

-- check_rates returns a RateReply for each rate.
local function check_rates(rates)
  local results = {}
  for i = 1, #rates do
    local rate, b = rates[i], buckets[i]
    local fits = level_beside_share(b) >= rate.need + owed_before(b, rate) or share_covers(b, rate)
    local over = rate.too_large and apply_mode(rate.mode, true) or check_leased(b, rate.mode, not fits)
    results[i] = {
      over = over,
      level = over and not rate.too_large and b.level or b.level + b.leased,
      excess = b.excess,
      remainder = b.remainder,
      refill_rate = refill_rate(b),
      backlog = backlog_left(b, b.backlog, b.backlog_at),
      ack_backlog = backlog_left(b, b.ack_backlog, b.ack_backlog_at),
      share_level = b.share and b.share.level or 0,
      share_ttl = b.share and b.share.expires - now or 0,
      lease = false,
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
      b.level, b.dirty = b.level - rate.amount, true
      if share_covers(b, rate) then
        b.share.level = b.share.level - rate.amount
        if b.level < b.burst / 2 then open_share(b, rate) end
      elseif b.level + b.leased < 0 and is_message_share(b, rate.share_capacity) then
        open_share(b, rate, b.level + b.leased) -- a producer's overdraft, which a share that opened later would forgive
      end
      b.excess = max(0, b.excess + rate.excess)
    end
  end
end

-- is_scarce reports whether a bucket is so near its limit that Redis must decide every request.
local function is_scarce(b)
  return b.level + b.leased < b.burst / 2 or b.level < 0 or b.excess > 0 or b.share
    or backlog_left(b, b.backlog, b.backlog_at) + backlog_left(b, b.ack_backlog, b.ack_backlog_at) > 0
end

-- top_up_rates moves whole tokens from the buckets to this gateway's leases.
local function top_up_rates(rates, results)
  for i = 1, #rates do
    local b = buckets[i]
    local result = top_up_lease(b, rates[i].lease, is_scarce(b), b.level - b.level % TOKEN)
    if result then b.level, results[i].lease = b.level - result.granted, result end
  end
end
