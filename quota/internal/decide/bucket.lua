-- The refill and the backlogs of a token bucket. limit.Bucket has the same arithmetic, and
-- TestTheScriptCountsAsTheBucketDoes compares the two.
--
-- A bucket b has the fields of storedBucket, those of leases.lua and overflow.lua, and:
--   share   the producers' share, while it is open
--   excess  as in limit.Bucket

-- growth returns the tokens that a rate yields in the elapsed time on top of a remainder, and the new remainder. It multiplies
-- in parts to stay exact, and saturates above any burst.
local function growth(per_second, elapsed, remainder)
  local seconds = floor(elapsed / SECOND)
  if seconds * per_second > 4e15 then return 4e15, 0 end
  local micros = elapsed - seconds * SECOND
  local per_micro = floor(per_second / SECOND)
  local fraction = (per_second - per_micro * SECOND) * micros + remainder
  local carry = floor(fraction / SECOND)
  return seconds * per_second + per_micro * micros + carry, fraction - carry * SECOND
end

-- refill_rate is the plan's rate, less what is withheld for missing gateways.
local function refill_rate(b)
  if call.connected < call.gateways then return floor(b.per_second * call.connected / call.gateways) end
  return b.per_second
end

-- capacity is the level of a full bucket. Leased tokens count against the burst, because a gateway may still spend them.
local function capacity(b) return b.burst - b.leased end

-- refill_until advances a bucket to a time. Its level and the withheld tokens together never exceed its capacity.
local function refill_until(b, time)
  local elapsed, full = time - b.at, capacity(b)
  if elapsed <= 0 then return end
  b.at = time
  local room = full - b.level
  local grown, remainder = growth(refill_rate(b), elapsed, b.remainder)
  if call.connected < call.gateways then b.withheld = b.withheld + max(0, growth(b.per_second, elapsed, 0) - grown) end
  if grown >= room + b.excess then
    record_overflow(b, grown - room - b.excess, refill_rate(b))
    b.level, b.excess, b.remainder = full, 0, 0
  else
    b.level, b.excess, b.remainder = b.level + min(grown, room), b.excess - max(0, grown - room), remainder
  end
  if b.withheld > 0 then b.withheld = max(0, min(b.withheld, full - b.level)) end
end

-- owed_before returns the earlier excess that must be repaid before a request passes.
local function owed_before(b, rate) return rate.excess > 0 and b.excess or 0 end

-- backlog_left returns what remains of a backlog that was owed at the time since. It shrinks at four thirds of the refill rate.
local function backlog_left(b, owed, since)
  if owed <= 0 then return 0 end -- negative if only the producers' share kept the request from passing
  if b.at <= since then return owed end
  local grown = min(owed, (growth(refill_rate(b), b.at - since, 0)))
  return max(0, owed - grown - floor(grown / 3))
end

-- join_backlog queues a refused request behind the earlier ones. result is the bucket's RateReply, from which
-- Bucket.JoinBacklog computes the same place in Go, and with it the wait.
local function join_backlog(b, rate, result)
  local owed = rate.need - result.level
  local ahead = rate.ack and result.ack_backlog or result.backlog
  local behind = ahead + rate.amount
  if ahead > 0 and behind > owed and behind - owed <= BACKLOG_SECONDS * result.refill_rate then owed = behind end
  if rate.ack then
    b.ack_backlog, b.ack_backlog_at = owed, b.at
  else
    b.backlog, b.backlog_at = owed, b.at
  end
  b.dirty = true
end

-- extend_backlog adds the tokens of requests that a gateway has refused by itself.
local function extend_backlog(b, tokens)
  local owed, longest = backlog_left(b, b.backlog, b.backlog_at) + tokens, BACKLOG_SECONDS * b.per_second
  if owed - max(0, TOKEN - b.level) > longest then owed = max(0, owed - longest) end
  b.backlog, b.backlog_at, b.dirty = owed, b.at, true
end
