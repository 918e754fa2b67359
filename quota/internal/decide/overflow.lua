-- The refill that a full bucket has lost while tokens were leased.
--
-- Redis learns late that leased tokens were spent. Had it known at once, the bucket would have had room for the refill that
-- overflowed afterwards. That overflow therefore pays for the tokens, once.
--
-- b.overflow has an amount for each tick, newest first, and b.tick is the number of its first. Tokens are paid only by later ticks
-- than their own, so the bucket never has too many, and lacks at most a tick of refill.

local OVERFLOW_GATEWAY = -3 -- the owner of the lease in which the overflow is stored
local MAX_TICKS = MAX_LEASE_TTL / SPEND_TICK

-- load_overflow restores the overflow of a bucket that has not been refilled yet. entry may be nil.
local function load_overflow(b, entry)
  local stored, time = entry and entry.sequence or {}, entry and entry.expires - MAX_LEASE_TTL or b.at
  local overflow = {}
  b.overflow, b.tick = overflow, floor(max(now, b.at) / SPEND_TICK)
  if b.leased == 0 then return end
  local passed = b.tick - floor(time / SPEND_TICK)
  for i = 1, min(passed + #stored, MAX_TICKS) do overflow[i] = stored[i - passed] or 0 end
end

-- append_overflow stores as much of the newest overflow as the leases can use.
local function append_overflow(array, b)
  local kept, sum = {}, 0
  for i, tokens in ipairs(b.overflow) do
    if sum >= b.leased then break end
    kept[i], sum = tokens, sum + tokens
  end
  if sum == 0 then return end
  append_lease(array, {gateway = OVERFLOW_GATEWAY, tokens = 0, expires = b.tick * SPEND_TICK + MAX_LEASE_TTL, sequence = kept})
end

-- record_overflow adds tokens that were lost at a rate, until b.at.
local function record_overflow(b, tokens, per_second)
  local overflow, rest, elapsed = b.overflow, min(tokens, b.leased), b.at % SPEND_TICK
  for i = b.tick - floor(b.at / SPEND_TICK) + 1, MAX_TICKS do
    if rest <= 0 then return end
    local part = min(rest, floor(per_second * elapsed / SECOND))
    overflow[i], rest, elapsed = (overflow[i] or 0) + part, rest - part, SPEND_TICK
  end
end

-- take_overflow pays for a list of Spend, each from the oldest overflow that it may use. It returns the tokens paid.
local function take_overflow(b, spends)
  local overflow, paid = b.overflow, 0
  local i = #overflow
  for _, spend in ipairs(spends) do
    local rest = spend.tokens
    i = min(i, b.tick - floor((now - spend.age) / SPEND_TICK))
    while i > 0 and overflow[i] < rest do
      rest, overflow[i] = rest - overflow[i], 0
      i = i - 1
    end
    if i > 0 then overflow[i], rest = overflow[i] - rest, 0 end
    paid = paid + spend.tokens - rest
  end
  return paid
end
