-- The start of every script in this folder.

local function digits(n) return string.format('%.0f', n) end

-- time_of returns a time argument in microseconds, or Redis's clock if that is "".
local function time_of(argument)
  if argument ~= '' then return tonumber(argument) end
  local time = redis.call('TIME')
  return time[1] * 1e6 + time[2]
end
