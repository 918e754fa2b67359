-- Appends one gateway's update of a cluster's waitlist to a stream, and returns the other gateways' updates.
-- KEYS 1 the stream
-- ARGV now or "" for TIME, gateway, the last entry that it has read, its update or ""
-- Returns the id of the last entry, then each update, prefixed with its age in microseconds as a double.
local now = time_of(ARGV[1])
local reply = {ARGV[3]}
for _, entry in ipairs(redis.call('XRANGE', KEYS[1], '(' .. ARGV[3], '+')) do
  local gateway, update, at = entry[2][2], entry[2][4], entry[2][6]
  reply[1] = entry[1]
  if gateway ~= ARGV[2] then reply[#reply + 1] = struct.pack('<d', now - at) .. update end
end
if ARGV[4] ~= '' then
  reply[1] = redis.call('XADD', KEYS[1], 'MAXLEN', '~', 1000, '*', 'gateway', ARGV[2], 'update', ARGV[4], 'at', digits(now))
  redis.call('PEXPIRE', KEYS[1], 600000)
end
return reply
