-- The arguments, and the state that all parts of the script use.
--
-- KEYS  see Keys in call.go
-- ARGV  the time, or "" for Redis's clock; the gateway; the number of calls; the calls; then the names of Call.Names.
--       A call with names is never batched.

local now, gateway, call_count = time_of(ARGV[1]), ARGV[2], tonumber(ARGV[3])
local FIRST_CALL = 4
local gateway_id = tonumber(gateway)

local call -- the current Call
local refused -- whether its request is over an enforced limit
local recalling -- whether it must wait for recalled leases

-- apply_mode returns whether the request is over a limit that applies to it. If that limit is enforced, it refuses the request.
local function apply_mode(mode, over)
  if over and mode == ENFORCE then refused = true end
  return over and mode ~= SKIP
end

-- recent_ticks decodes the end of a limit.Timeline: the ticks within an age, and an older one if there is any, whose sum includes
-- the rest. It returns an age and a sum for each.
local function recent_ticks(timeline, age)
  local text, size, stop = unpack(timeline)
  size = min(size, 2 * (floor(max(0, age) / SPEND_TICK) + 3))
  local ticks = {struct.unpack('<' .. string.rep('d', size), text, stop - 8 * size)}
  table.remove(ticks) -- the position after the numbers
  return ticks
end
