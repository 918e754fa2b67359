-- The producers' share of a bucket: tokens that pushes may take while consumers keep the bucket in debt. limit.Share has the same
-- arithmetic. b.share has the fields of storedShare, and expires.

-- is_message_share tells the two kinds apart by their capacity: a request share holds only a part of the burst.
local function is_message_share(b, share_capacity) return share_capacity >= b.burst end

-- bound_share closes an open share if it has expired, and otherwise keeps it within its bounds.
local function bound_share(b)
  local share = b.share
  if share.expires <= now or share.capacity == 0 then
    b.share, b.dirty = nil, true
    return
  end
  if is_message_share(b, share.capacity) then share.level = max(share.level, b.level) end
  local full = max(0, min(share.capacity, capacity(b)))
  if share.level >= full then share.level, share.remainder = full, 0 end
end

-- open_share opens the share at a level. A share that is already open keeps its level, and stays open for longer.
local function open_share(b, rate, level)
  local share = b.share or {level = level, remainder = 0, capacity = rate.share_capacity}
  local fill = min(floor((share.capacity - share.level) / b.per_second * SECOND), MAX_SHARE_FILL)
  share.expires = b.at + SHARE_LINGER + (SHARE_DIVISOR + 1) * fill
  b.share, b.dirty = share, true
  bound_share(b)
end

local function refill_share(b, elapsed)
  local share = b.share
  local grown, remainder = growth(floor(refill_rate(b) / SHARE_DIVISOR), max(0, elapsed), share.remainder)
  share.level, share.remainder = min(share.capacity, share.level + grown), remainder
end

-- share_covers reports whether the share admits the request.
local function share_covers(b, rate)
  return b.share and rate.share_need > 0 and owed_before(b, rate) == 0 and b.share.level >= rate.share_need
end

-- level_beside_share is the bucket's level without the tokens of the share.
local function level_beside_share(b) return b.share and b.level - max(0, b.share.level) or b.level end
