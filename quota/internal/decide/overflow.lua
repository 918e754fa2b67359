-- The refill that a full bucket has lost while tokens were leased.
--
-- Redis learns late that leased tokens were spent. Had it known at once, the bucket would have had room for the refill that
-- overflowed afterwards. That overflow therefore pays for the tokens, once.
--
-- b.overflow has an amount for each tick, newest first, and b.tick is the number of its first. Tokens are paid only by later ticks
-- than their own, so the bucket never has too many, and lacks at most a tick of refill.

local OVERFLOW_GATEWAY = -3 -- the owner of the lease in which the overflow is stored
local MAX_TICKS = MAX_LEASE_TTL / SPEND_TICK

-- record_overflow adds tokens that were lost at a rate, until b.at.
local function record_overflow(b, tokens, per_second)
  local overflow, rest = b.overflow, min(tokens, b.leased)
  if rest == 0 then return end
  local first = b.tick - floor(b.at / SPEND_TICK) + 1
  local part, whole_tick = floor(per_second * (b.at % SPEND_TICK) / SECOND), floor(per_second * SPEND_TICK / SECOND)
  for i = #overflow + 1, min(first - 1, MAX_TICKS) do overflow[i] = 0 end
  for i = first, MAX_TICKS do
    if part > rest then part = rest end
    overflow[i], rest, part = (overflow[i] or 0) + part, rest - part, whole_tick
    if rest == 0 then return end
  end
end

-- restore_overflow adds the stored overflow to that of the last refill. Overflow beyond the leased tokens could never be used, so
-- the oldest is dropped.
local function restore_overflow(b, entry)
  local overflow, stored, sum = b.overflow, entry.sequence, 0
  local passed = b.tick - floor((entry.expires - MAX_LEASE_TTL) / SPEND_TICK)
  for i = 1, min(passed + #stored, MAX_TICKS) do
    if sum >= b.leased then return end
    overflow[i] = (overflow[i] or 0) + (stored[i - passed] or 0)
    sum = sum + overflow[i]
  end
end

local function overflow_to_lease(b)
  return {gateway = OVERFLOW_GATEWAY, tokens = 0, expires = b.tick * SPEND_TICK + MAX_LEASE_TTL, sequence = b.overflow}
end

-- take_overflow pays for Lease.Spends, oldest overflow first. It returns the tokens paid.
local function take_overflow(b, timeline)
  local overflow, paid, spent, n = b.overflow, 0, 0, 1
  local age = now - (b.tick - #overflow + 1) * SPEND_TICK -- of the start of tick i
  local spends = recent_ticks(timeline, age)
  for i = #overflow, 1, -1 do
    while spends[n] and spends[n] > age do spent, n = spends[n + 1], n + 2 end
    local part = min(overflow[i], spent - paid)
    overflow[i], paid, age = overflow[i] - part, paid + part, age - SPEND_TICK
  end
  return paid
end
