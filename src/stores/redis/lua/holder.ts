/** The scripts that require the caller to hold the lease. All can reply `m` missing, `t` taken or `r` revoked. */

/** Returns the reply if the owner does not hold the lease, otherwise nil and the grant time and label. */
const CHECK_HOLDER = `
local function check_holder(value, owner, fence)
  if not value then return 'm' end
  if value.err then return unreadable(value, 'f') end
  local holder, stored, state, since, label = string.match(value, '^hf1 (%S+) (%d+) (%a) (%d+) ([^\\n]*)$')
  if not holder then return 'f' end
  if state == 'k' then return 'm' end
  if holder ~= owner or stored ~= fence then return 't' end
  if state == 'r' then return 'r' end
  return nil, since, label
end
`

/** KEYS: leases, queues. Argument: owner, fence, expiry in ms, new owner, label. Reply: `y` adopted. */
export const ADOPT = `
${CHECK_HOLDER}
local function adopt(key, owner, fence, px, new_owner, label)
  local value = call('GET', key)
  local lost, since, stored = check_holder(value, owner, fence)
  if lost == 't' then lost, since, stored = check_holder(value, new_owner, fence) end
  if lost then return lost end
  local left = call('PTTL', key)
  if type(left) == 'table' then return 'e PTTL ' .. left.err end
  value = 'hf1 ' .. new_owner .. ' ' .. fence .. ' h ' .. since .. ' ' .. (label == '-' and stored or label)
  local reply = call('SET', key, value, 'PX', math.max(left, px))
  return reply.err and 'e SET ' .. reply.err or 'y'
end
for i = 1, n do results[i + 1] = adopt(KEYS[i], string.match(ARGV[i], '^(%S+) (%d+) (%d+) (%S+) (.*)$')) end
return table.concat(results, '\\n')
`

/**
 * KEYS: leases, records. Argument: owner, fence, retention in ms (0 to read), value.
 * Replies: `y` written, `v <value>` read, `n` no record, `o` the record key contains foreign data.
 */
export const RECORD = `
${CHECK_HOLDER}
local function access(key, record_key, owner, fence, px, value)
  local lost = check_holder(call('GET', key), owner, fence)
  if lost then return lost end
  local record = call('GET', record_key)
  if record and record.err then return unreadable(record, 'o') end
  if record and not string.find(record, '^hr1 [^\\n]*$') then return 'o' end
  if px == '0' then return record and 'v ' .. string.sub(record, 5) or 'n' end
  local reply = call('SET', record_key, 'hr1 ' .. value, 'PX', px)
  return reply.err and 'e SET ' .. reply.err or 'y'
end
for i = 1, n do results[i + 1] = access(KEYS[i], KEYS[i + n], string.match(ARGV[i], '^(%S+) (%d+) (%d+) (.*)$')) end
return table.concat(results, '\\n')
`
