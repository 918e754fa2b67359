-- Decides a batch of one cluster's calls in order, and returns a reply for each. Buckets and quotas are loaded and saved once
-- per batch.

local slots, storage, month -- the state of the quotas

-- decide runs the current call and returns its Reply, or nil if the call is outdated.
local function decide()
  -- 1. Load the state. A call that timed out may arrive after later ones, and must not undo them.
  load_rates(call.rates)
  if call.slots then slots = slots or load_slots() end
  if call.storage then storage = storage or load_quota(keys.storage) end
  if call.month then month = month or load_quota(keys.month) end
  if leases_outdated(call.rates) or reservation_outdated(slots, call.slots) or reservation_outdated(storage, call.storage)
    or reservation_outdated(month, call.month) then
    return nil
  end

  -- 2. Apply what the gateway has to report, whether or not the request passes.
  update_rates(call.rates)
  if call.slots then update_slots(slots, call.slots) end
  if call.storage then update_storage(storage, call.storage) end
  if call.month then update_month(month, call.month) end

  -- 3. Check the limits in the plan's order, as decision.run does in Go. Checks take nothing, but may recall leases.
  refused, recalling = false, false
  local reply = {refused = false, recalling = false, rates = false, names = false, slots = false, storage = false, month = false}
  local unconfirmed_names
  reply.rates = check_rates(call.rates)
  if call.names then reply.names, unconfirmed_names = check_names(call.names) end
  if call.slots then reply.slots = check_count(slots, call.slots) end
  if call.storage then reply.storage = check_storage(storage, call.storage) end
  if call.month then reply.month = check_count(month, call.month) end
  reply.refused, reply.recalling = refused or recalling, recalling

  -- 4. A refused request only joins the backlogs. One that waits for a recall is decided again.
  if refused and not recalling then join_backlogs(call.rates, reply.rates) end

  -- 5. An admitted request takes from every limit, as decision.commit does in Go.
  if call.admit and not reply.refused then
    take_tokens(call.rates, reply.rates)
    if call.names then reserve_names(unconfirmed_names) end
    if call.slots then take_slot(slots, call.slots) end
    if call.storage then reserve(storage, call.storage, call.storage.amount) end
    if call.month then reserve(month, call.month, call.month.amount) end
  end

  -- 6. Top up this gateway's leases, or recall all leases of a limit that has become scarce.
  top_up_rates(call.rates, reply.rates)
  if call.slots then top_up_quota(slots, call.slots, reply.slots) end
  if call.storage then top_up_quota(storage, call.storage, reply.storage) end
  if call.month then top_up_quota(month, call.month, reply.month) end
  return reply
end

local replies = {}
for i = 1, call_count do
  call = decode_call(ARGV[FIRST_CALL + i - 1], call)
  local reply = decide()
  replies[i] = reply and encode_reply(reply) or ''
end
if slots and slots.own_until_free then save_slots(slots) end
if storage then save_quota(storage, DAY_MS) end
if month then save_quota(month, 40 * DAY_MS) end
for i = 1, #buckets do save_bucket(buckets[i]) end
return replies
