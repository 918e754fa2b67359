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

-- sum_older searches the result of limit.Timeline.Take. It returns the sum of the amounts older than an age, and the next one's age.
local function sum_older(timeline, age)
  local low, high, sum, next_age = 0, #timeline / 16, 0, -math.huge
  while low < high do
    local middle = floor((low + high) / 2)
    local tick_age, tick_sum = struct.unpack('<dd', timeline, 16 * middle + 1)
    if tick_age > age then low, sum = middle + 1, tick_sum else high, next_age = middle, tick_age end
  end
  return sum, next_age
end
