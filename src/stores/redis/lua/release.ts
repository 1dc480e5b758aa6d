import { WAIT_QUEUE } from './wait-queue.js'

/**
 * Releases a lease or removes the owner's queue entry. A key without a queue costs one PUBLISH, for waiters that are
 * not queued; the other commands are shared by the batch.
 *
 * Parameters: tombstone duration in ms. Channel: the caller's own handoff channel.
 * Replies: `y` released, `y <owner>` released and the caller must notify this local waiter, `t <entry>` released and
 * this queue entry was notified, `n` not held by this owner.
 */
export const RELEASE = `
${WAIT_QUEUE}
local has_queues = call('EXISTS', unpack(KEYS, n + 1)) ~= 0

-- The request that deleted each key. MGET is optional; checking the permission first keeps denials out of the ACL log.
local deleted_by = {}
if n > 1 and select(2, pcall(redis.acl_check_cmd, 'MGET', KEYS[1])) == true then
  local values, keys, find = call('MGET', unpack(KEYS, 1, n)), {}, string.find
  for i = n, 1, -1 do
    if values[i] and parameters[i] == '0' and find(values[i], 'hf1 ' .. owners[i] .. ' ', 1, true) == 1 then
      keys[#keys + 1], deleted_by[KEYS[i]] = KEYS[i], i
    end
  end
  if #keys > 0 and type(call('DEL', unpack(keys))) == 'table' then deleted_by = {} end
end

-- Returns the reply if it differs from 'y'.
local function notify(key, queue_key, keep)
  local first, last, skipping = unpack(call('HMGET', queue_key, 'first', 'last', 'silent'))
  if not last then
    call(PUBLISH, key, '')
    return
  end
  if first and not skipping then
    local owner, channel = string.match(call('HMGET', queue_key, first)[1] or '', '^(%S+) %d+ (%S+) ')
    if channel == ARGV[2] then return 'y ' .. owner end
    if channel == '-' then return end
    if owner and call(PUBLISH, channel, owner) ~= 0 then return 't ' .. first end
  end
  if keep == '0' then open_queue().hand_off(key, queue_key) else pcall(open_queue().hint, queue_key) end
end

local function handle(i)
  local key, keep = KEYS[i], parameters[i]
  if deleted_by[key] ~= i then
    local holder, fence, _, since, label = read_lease(key, 'n')
    if holder ~= owners[i] then
      if has_queues then open_queue().leave(key, KEYS[n + i], owners[i]) end
      return 'n'
    end
    if keep == '0' then run('f', 'DEL', key)
    else run('f', 'SET', key, table.concat({ 'hf1 %', fence, 'k', since, label }, ' '), 'PX', keep)
    end
  end
  if has_queues then return notify(key, KEYS[n + i], keep) or 'y' end
  call(PUBLISH, key, '')
  return 'y'
end
`

/**
 * Skips a waiter that was notified but has not acquired the key.
 * Parameters: the waiter's queue entry number. Replies: `t <entry>` this entry was notified instead, `n` none was.
 */
export const OVERDUE = `
${WAIT_QUEUE}
local function handle(i)
  local next = run('f', 'EXISTS', KEYS[i]) == 0 and open_queue().overdue(KEYS[n + i], parameters[i])
  return next and 't ' .. next or 'n'
end
`
