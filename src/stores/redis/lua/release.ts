/**
 * The scripts that free a key and pass it on. In these fragments, `i` numbers the `n` requests of a batch.
 * - `KEYS[i]` is a lease, and `KEYS[n + i]` its queue.
 * - `PUBLISH` is the name of a command: PUBLISH, or SPUBLISH for sharded channels.
 * - `call(…)` runs a command, and returns a failure as a table with `err`.
 * - `run(code, …)` runs a command, and ends the request if it fails. If the key contains foreign data, the reply is
 *   `code`: `f` for a lease. `RELEASE` reads with `n` instead, because its caller cannot hold such a key.
 * - `read_lease(key, code)` uses `run`, and returns the owner, fence, state, grant time and label, or nothing if the
 *   key is free. The states are `h` held, `r` revoked and `k` kept.
 */
import { WAIT_QUEUE } from './wait-queue.js'

/**
 * Deletes all leases with one DEL, if each belongs to its caller and has no queue. PUBLISH wakes waiters that are not
 * queued. MGET is optional; checking the permission first keeps denials out of the ACL log.
 *
 * Inputs: `n`, `KEYS`, `owners`, `replies`, `status`, `call`, `PUBLISH`, and `PARAMETERS`, which is `0` if no request
 * asks for a tombstone.
 * Unless it returns the whole reply, it leaves `has_queues` for `RELEASE`: whether any of the keys may have a queue.
 */
export const RELEASE_UNCONTENDED = `
local has_queues = call('EXISTS', unpack(KEYS, n + 1)) ~= 0
if not has_queues and PARAMETERS == '0' then
  local can_mget = n > 1 and select(2, pcall(redis.acl_check_cmd, 'MGET', KEYS[1])) == true
  local values, all_owned, find = can_mget and call('MGET', unpack(KEYS, 1, n)), true, string.find
  for i = 1, n do
    local value = values and values[i] or call('GET', KEYS[i])
    all_owned = value and not value.err and find(value, 'hf1 ' .. owners[i] .. ' ', 1, true) == 1
    if not all_owned then break end
  end
  local deleted = all_owned and call('DEL', unpack(KEYS, 1, n))
  if type(deleted) == 'number' then
    for i = 1, n do call(PUBLISH, KEYS[i], '') end
    if deleted == n then return status .. 'y' end
    -- The batch repeats a release.
    local seen = {}
    for i = 1, n do replies[i], seen[KEYS[i]] = seen[KEYS[i]] and 'n' or 'y', true end
    return status .. table.concat(replies, '\\n')
  end
end
`

/**
 * Releases a lease or removes the owner's queue entry.
 *
 * Parameters: tombstone duration in ms. Channel: the caller's own handover channel.
 * Replies: `y` released, `y <owner>` released and the caller must notify this local waiter, `t <owner>` released and
 * this waiter was notified, `n` not held by this owner.
 *
 * Inputs: `n`, `KEYS`, `owners`, `parameters`, `CHANNEL`, `PUBLISH`, `call`, `run` and `read_lease`.
 * `RELEASE_UNCONTENDED` supplies `has_queues`, and `WAIT_QUEUE` supplies `open_queue`.
 * Defines: `handle(i)`.
 */
export const RELEASE = `
${WAIT_QUEUE}
-- Returns the reply if it differs from 'y'.
local function notify(key, queue_key, keep)
  local first, last, skipping = unpack(call('HMGET', queue_key, 'first', 'last', 'silent'))
  if not last then
    call(PUBLISH, key, '')
    return
  end
  if first and not skipping then
    local owner, channel = string.match(call('HMGET', queue_key, first)[1] or '', '^(%S+) %d+ (%S+) ')
    if channel == CHANNEL then return 'y ' .. owner end
    if channel == '-' then return end
    if owner and call(PUBLISH, channel, owner) ~= 0 then return 't ' .. owner end
  end
  if keep == '0' then open_queue().hand_off(key, queue_key) else pcall(open_queue().hint, queue_key) end
end

local function handle(i)
  local key, keep = KEYS[i], parameters[i]
  local holder, fence, _, since, label = read_lease(key, 'n')
  if holder ~= owners[i] then
    if has_queues then open_queue().leave(key, KEYS[n + i], owners[i]) end
    return 'n'
  end
  if keep == '0' then run('f', 'DEL', key)
  else run('f', 'SET', key, table.concat({ 'hf1 %', fence, 'k', since, label }, ' '), 'PX', keep)
  end
  return notify(key, KEYS[n + i], keep) or 'y'
end
`

/**
 * Skips a waiter that was notified but has not acquired the key.
 * Parameters: the waiter's owner token. Replies: `t <owner>` this waiter was notified instead, `n` none was.
 *
 * Inputs: `n`, `KEYS`, `parameters`, `run`, and `open_queue` from `WAIT_QUEUE`.
 * Defines: `handle(i)`.
 */
export const OVERDUE = `
${WAIT_QUEUE}
local function handle(i)
  local next = run('f', 'EXISTS', KEYS[i]) == 0 and open_queue().overdue(KEYS[n + i], parameters[i])
  return next and 't ' .. next or 'n'
end
`
