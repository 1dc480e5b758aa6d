/**
 * The Lua scripts, one for each operation. A script handles a batch of requests atomically; one request can fail
 * without affecting the others.
 *
 * Fencing tokens stay strings, because Lua numbers are exact only up to 2^53 and print in exponent notation. The common
 * path runs as few Redis commands as possible: they dominate its cost, unlike Lua calls and patterns.
 *
 * A reply is a status line followed by one line for each request, decoded in `../protocol.ts`. Failures are `e
 * <command> <message>`, or `f`, `c` or `w` if the lease, counter or queue key contains foreign data. Stored values are
 * described in docs/internals/formats/redis.md.
 */
import { ADOPT, RECORD } from './holder.js'
import { WAIT_QUEUE } from './wait-queue.js'

/** Compares and increments decimal strings of any length that have no leading zeros. */
const NUMBERS = `
local function greater(a, b) return #a > #b or (#a == #b and a > b) end
local function plus(text, n)
  if #text <= 15 then return string.format('%.0f', tonumber(text) + n) end
  local head, sum = string.sub(text, 1, -16), tonumber(string.sub(text, -15)) + n
  if sum < 1e15 then return head .. string.format('%015.0f', sum) end
  return plus(head, 1) .. string.format('%015.0f', sum - 1e15)
end
`

/** Converts a failed GET into a reply. */
const UNREADABLE = `
local function unreadable(value, foreign)
  if string.find(value.err, 'WRONGTYPE', 1, true) then return foreign end
  return 'e GET ' .. value.err
end
`

/**
 * KEYS: counter, leases, queues. Argument: owner, expiry in ms, latest acceptable server time in µs, fence floor, queue
 * entry TTL in ms (0 to not queue), handoff channel, label.
 * Replies: `g <fence>` granted, `h <pttl> <label>` held, `q <retry ms> <label>` queued, `d <retry ms> <label>` queued
 * after a missed notification, `l <server time>` too late.
 */
const ACQUIRE = `
${NUMBERS}
${WAIT_QUEUE}
local queue_count = n == 1 or call('EXISTS', unpack(KEYS, n + 2))
if type(queue_count) == 'table' then return 'e EXISTS ' .. queue_count.err end
local now, counter, reserved, queue
for i = 1, n do
  local key, queue_key, result = KEYS[i + 1], KEYS[i + 1 + n], nil
  local owner, px, not_after, floor, entry_ttl, channel, label =
    string.match(ARGV[i], '^(%S+) (%d+) (%d+) (%d+) (%d+) (%S+) (.*)$')
  local value, left, holder, fence, state, since, stored = call('GET', key), nil, nil, nil, nil, nil, nil
  if value and not value.err then
    holder, fence, state, since, stored = string.match(value, '^hf1 (%S+) (%d+) (%a) (%d+) ([^\\n]*)$')
    left = call('PTTL', key)
  end
  if value and value.err then
    result = string.find(value.err, 'WRONGTYPE', 1, true) and 'f' or 'e GET ' .. value.err
  elseif value and not holder then result = 'f'
  elseif type(left) == 'table' then result = 'e PTTL ' .. left.err
  elseif holder == owner and state == 'h' then
    -- A retry by the holder keeps its fencing token and restores the TTL, but never shortens it.
    if left > tonumber(px) then px = left end
    local reply = call('SET', key, 'hf1 ' .. owner .. ' ' .. fence .. ' h ' .. since .. ' ' .. label, 'PX', px)
    result = reply.err and 'e SET ' .. reply.err or 'g ' .. fence
  elseif value and entry_ttl == '0' then result = 'h ' .. left .. ' ' .. stored
  else
    if not now then
      local time = call('TIME')
      if time.err then result = 'e TIME ' .. time.err else now = time[1] .. string.sub('00000' .. time[2], -6) end
    end
    if not result and greater(now, not_after) then result = 'l ' .. now end
    local entries = not result and not value and queue_count ~= 0
      and call('HMGET', queue_key, 'first', 'last', '@' .. owner)
    if entries and entries.err then result = queue_error({ 'HMGET ' .. entries.err })
    elseif entries and entries[1] and entries[1] == entries[3] then
      -- The caller is first in the queue.
      if entries[1] == entries[2] then call('DEL', queue_key) else call('HSET', queue_key, 'first', entries[1] + 1) end
    elseif not result and (value or entries and entries[2]) then
      queue = queue or open_queue()
      local ok, response = pcall(queue.request, queue_key, left, stored, owner, entry_ttl, channel, label)
      result = ok and response or not ok and queue_error(response) or nil
    end
    if not result then
      fence = greater(floor, now) and floor or now
      if counter and not greater(fence, counter) then fence = plus(counter, 1) end
      -- Reserve tokens for the rest of the batch before writing the lease, so that none is issued twice.
      if not counter or greater(fence, reserved) then
        reserved = i < n and plus(fence, n - i) or fence
        local last = call('SET', KEYS[1], reserved, 'KEEPTTL', 'GET')
        if last then
          if last.err then
            result = string.find(last.err, 'WRONGTYPE', 1, true) and 'c' or 'e SET ' .. last.err
          elseif not string.find(last, '^[1-9]%d*$') then
            call('SET', KEYS[1], last, 'KEEPTTL')
            result = 'c'
          elseif counter or not greater(fence, last) or fence ~= now then
            -- This write also removes any TTL: a counter that is ahead of the clock must not expire.
            if not counter and not greater(fence, last) then fence = plus(last, 1) end
            reserved = plus(fence, n - i)
            last = call('SET', KEYS[1], reserved)
            if last.err then result = 'e SET ' .. last.err end
          end
        end
      end
    end
    if not result then
      counter = fence
      local reply = call('SET', key, 'hf1 ' .. owner .. ' ' .. fence .. ' h ' .. now .. ' ' .. label, 'PX', px)
      result = reply.err and 'e SET ' .. reply.err or 'g ' .. fence
    end
  end
  results[i + 1] = result
end
return table.concat(results, '\\n')
`

/**
 * KEYS: counter, leases. Argument: owner, fence, expiry in ms, fence floor.
 * Replies: `y` renewed, `m` missing, `t` taken, `r` revoked.
 */
const RENEW = `
${NUMBERS}
${UNREADABLE}
local function raise(floor)
  local counter = call('GET', KEYS[1])
  if counter and counter.err then return unreadable(counter, 'c') end
  if counter and not string.find(counter, '^[1-9]%d*$') then return 'c' end
  if counter and not greater(floor, counter) then return end
  local reply = call('SET', KEYS[1], floor)
  return reply.err and 'e SET ' .. reply.err
end
local function renew(key, owner, fence, px, floor)
  local value = call('GET', key)
  if not value then return 'm' end
  if value.err then return unreadable(value, 'f') end
  local holder, stored, state = string.match(value, '^hf1 (%S+) (%d+) (%a) %d+ [^\\n]*$')
  if not holder then return 'f' end
  if state == 'k' then return 'm' end
  if holder ~= owner or stored ~= fence then return 't' end
  if state == 'r' then return 'r' end
  local left = call('PTTL', key)
  if type(left) == 'table' then return 'e PTTL ' .. left.err end
  if left < tonumber(px) then
    local reply = call('PEXPIRE', key, px)
    if type(reply) == 'table' then return 'e PEXPIRE ' .. reply.err end
  end
  return floor ~= '0' and raise(floor) or 'y'
end
for i = 1, n do
  results[i + 1] = renew(KEYS[i + 1], string.match(ARGV[i], '^(%S+) (%d+) (%d+) (%d+)$'))
end
return table.concat(results, '\\n')
`

/**
 * Releases a lease or removes the owner's queue entry.
 * KEYS: leases, queues. Argument: owner, tombstone duration in ms, the caller's handoff channel.
 * Replies: `y` released, `y <owner>` released and the caller must notify this local waiter, `t <entry>` released and
 * this queue entry was notified, `n` not held by this owner.
 */
const RELEASE = `
${WAIT_QUEUE}
local queue_count = n == 1 or call('EXISTS', unpack(KEYS, n + 1))
if type(queue_count) == 'table' then return 'e EXISTS ' .. queue_count.err end
local queue
-- Notifies the first waiter and returns the reply, or returns nil if the full queue logic is needed.
local function notify_first(key, queue_key, own_channel)
  local fields = queue_count ~= 0 and call('HMGET', queue_key, 'first', 'last', 'silent')
  if not fields or fields.err or not fields[2] then
    call(PUBLISH, key, '')
    return 'y'
  end
  if fields[3] or not fields[1] then return nil end
  local owner, channel = string.match(call('HMGET', queue_key, fields[1])[1] or '', '^(%S+) %d+ (%S+) ')
  if not owner then return nil end
  if channel == own_channel then return 'y ' .. owner end
  if channel == '-' then return 'y' end
  return call(PUBLISH, channel, owner) ~= 0 and 't ' .. fields[1] or nil
end
for i = 1, n do
  local owner, keep, own_channel = string.match(ARGV[i], '^(%S+) (%d+) (%S+)$')
  local key, queue_key, start = KEYS[i], KEYS[i + n], 'hf1 ' .. owner .. ' '
  local value, result = call('GET', key), 'n'
  if value and value.err then
    if not string.find(value.err, 'WRONGTYPE', 1, true) then result = 'e GET ' .. value.err end
  elseif value and string.sub(value, 1, #start) == start then
    local command, reply = 'DEL', nil
    if keep == '0' then
      reply = call('DEL', key)
    else
      local fence, since, label = string.match(value, '^(%d+) %a (%d+) (.*)$', #start + 1)
      command, reply = 'SET', call('SET', key, 'hf1 % ' .. fence .. ' k ' .. since .. ' ' .. label, 'PX', keep)
    end
    if type(reply) == 'table' and reply.err then result = 'e ' .. command .. ' ' .. reply.err
    else
      result = notify_first(key, queue_key, own_channel)
      if not result then
        queue = queue or open_queue()
        result = 'y'
        if keep == '0' then queue.hand_off(key, queue_key) else pcall(queue.hint, queue_key) end
      end
    end
  elseif queue_count ~= 0 then
    queue = queue or open_queue()
    local ok, error = pcall(queue.leave, key, queue_key, owner)
    if not ok and queue_error(error) ~= 'w' then result = queue_error(error) end
  end
  results[i + 1] = result
end
return table.concat(results, '\\n')
`

/**
 * Skips a waiter that was notified but has not acquired the key.
 * KEYS: leases, queues. Argument: the waiter's queue entry number.
 * Replies: `t <entry>` this entry was notified instead, `n` no waiter was notified.
 */
const OVERDUE = `
${WAIT_QUEUE}
for i = 1, n do
  local free = call('EXISTS', KEYS[i]) == 0
  local ok, next
  if free then ok, next = pcall(open_queue().overdue, KEYS[i + n], ARGV[i]) end
  results[i + 1] = ok and next and 't ' .. next or 'n'
end
return table.concat(results, '\\n')
`

/**
 * KEYS: leases, queues. Argument: force (0 or 1), revocation channel.
 * Replies: `d` deleted, `r` renewals are now refused, `n` not held.
 */
const REVOKE = `
${UNREADABLE}
${WAIT_QUEUE}
local function revoke(key, queue_key, force, channel)
  local value = call('GET', key)
  if not value then return 'n' end
  if value.err then return unreadable(value, 'f') end
  local start, state, rest = string.match(value, '^(hf1 %S+ %d+ )(%a)( %d+ [^\\n]*)$')
  if not start then return 'f' end
  local command, reply = 'DEL', nil
  if force == '1' then reply = call('DEL', key)
  elseif state == 'h' then command, reply = 'SET', call('SET', key, start .. 'r' .. rest, 'KEEPTTL')
  end
  if type(reply) == 'table' and reply.err then return 'e ' .. command .. ' ' .. reply.err end
  call('PUBLISH', channel, key)
  if force == '1' then open_queue().hand_off(key, queue_key) end
  return force == '1' and 'd' or 'r'
end
for i = 1, n do
  results[i + 1] = revoke(KEYS[i], KEYS[i + n], string.match(ARGV[i], '^(%d) (.*)$'))
end
return table.concat(results, '\\n')
`

/**
 * KEYS: leases, queues.
 * Replies: `v <pttl> <server time> <value>` followed by the labels of the first 100 waiters, `n` not held.
 */
const INSPECT = `
${UNREADABLE}
${WAIT_QUEUE}
local time = call('TIME')
for i = 1, n do
  local value, left = call('GET', KEYS[i]), call('PTTL', KEYS[i])
  if time.err then results[i + 1] = 'e TIME ' .. time.err
  elseif not value then results[i + 1] = 'n'
  elseif value.err then results[i + 1] = unreadable(value, 'f')
  elseif type(left) == 'table' then results[i + 1] = 'e PTTL ' .. left.err
  elseif string.find(value, '\\n', 1, true) then results[i + 1] = 'f'
  else
    local ok, labels = pcall(open_queue().waiters, KEYS[i + n])
    local now = time[1] .. string.sub('00000' .. time[2], -6)
    results[i + 1] = 'v ' .. left .. ' ' .. now .. ' ' .. value .. (ok and labels or '')
  end
end
return table.concat(results, '\\n')
`

/** Runs only the restart check, which starts the grace period of a Cluster bucket. Reply: `y`. */
const TOUCH = `return results[1] .. string.rep('\\ny', n)`

const BODIES = {
  acquire: ACQUIRE,
  renew: RENEW,
  release: RELEASE,
  overdue: OVERDUE,
  revoke: REVOKE,
  inspect: INSPECT,
  touch: TOUCH,
  adopt: UNREADABLE + ADOPT,
  readRecord: UNREADABLE + RECORD,
  writeRecord: UNREADABLE + RECORD,
}

export type Operation = keyof typeof BODIES

/** Builds the script for one operation. `restartCheck` is from `restart-checks.ts`, and reads the last argument. */
export const buildScript = (
  operation: Operation,
  restartCheck: string,
  publish: 'PUBLISH' | 'SPUBLISH',
): string => `-- holdfast 1
local PUBLISH, call, results, n = '${publish}', redis.pcall, { 'ok' }, #ARGV - 1
${restartCheck}
${BODIES[operation]}`
