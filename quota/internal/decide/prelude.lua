-- The start of every script: that of this folder, and those of redispipe.

local floor, min, max = math.floor, math.min, math.max
local SECOND = 1e6
local MINUTE_MS, DAY_MS = 60e3, 86400e3 -- for the expiry of keys
local RESERVATION_TTL = 60 * SECOND -- how long a dead gateway keeps names and quota reserved
local TICK = SECOND / 100 -- the resolution of the times of stored bytes

-- digits formats a whole number for Redis, without an exponent.
local function digits(n) return string.format('%.0f', n) end

-- time_of returns a time argument in microseconds, or Redis's clock if that is "".
local function time_of(argument)
  if argument ~= '' then return tonumber(argument) end
  local time = redis.call('TIME')
  return time[1] * SECOND + time[2]
end
