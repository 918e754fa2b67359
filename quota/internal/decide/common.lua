-- The arguments, and the state that all parts of the script use.
--
-- KEYS  see Keys in call.go
-- ARGV  the time, or "" for Redis's clock; the gateway; the number of calls; the calls; then the names of Call.Names.
--       A call with names is never batched.

local floor, min, max = math.floor, math.min, math.max
local SECOND = 1e6
local MINUTE_MS, DAY_MS = 60e3, 86400e3 -- for the expiry of keys
local RESERVATION_TTL = 60 * SECOND -- how long a dead gateway keeps names and quota reserved

local now, gateway, call_count = tonumber(ARGV[1]), ARGV[2], tonumber(ARGV[3])
local FIRST_CALL = 4
local gateway_id = tonumber(gateway)
if not now then
  local time = redis.call('TIME')
  now = time[1] * SECOND + time[2]
end

local call -- the current Call
local refused -- whether its request is over an enforced limit
local recalling -- whether it must wait for recalled leases

-- apply_mode returns whether the request is over a limit that applies to it. If that limit is enforced, it refuses the request.
local function apply_mode(mode, over)
  if over and mode == ENFORCE then refused = true end
  return over and mode ~= SKIP
end

-- digits formats a whole number for Redis, without an exponent.
local function digits(n) return string.format('%.0f', n) end
