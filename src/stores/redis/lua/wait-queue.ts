/**
 * The server side of the FIFO wait queue, a hash described in docs/internals/stores/redis.md. Mutual exclusion does
 * not depend on it: the lease is a separate key and is granted only if that key is free.
 *
 * A free key is reserved for the first waiter, and only that waiter is notified. If it does not acquire the key in
 * time, it and the other waiters of its process are skipped until they send another request, but keep their positions.
 * The releasing process checks for this; a request from any other caller also starts the reservation timeout.
 *
 * PUBLISH returns the number of subscribers, so a dead process is skipped immediately. A waiter without a subscription
 * (channel `-`) polls, gets a longer reservation, and loses its entry if it misses it.
 *
 * The ordinary handover is inlined in `acquire.ts` and `release.ts`, because it delays two processes.
 */

/** How long a free key stays reserved for a notified waiter. */
export const RESERVATION_MS = 250

/** The poll interval of waiters that cannot be notified. */
const POLL_MS = 250
const POLLING_RESERVATION_MS = 1_000

/** When a lease expires, successive waiters retry this far apart. */
const EXPIRY_STAGGER_MS = 25

/**
 * The queue functions are created on demand, because most calls do not need them and closures have a cost.
 *
 * Inputs: `run` and `PUBLISH`, which is the name of a command: PUBLISH, or SPUBLISH for sharded channels. `run('w', …)`
 * runs a command and ends the request if it fails. It replies `w` if the queue contains foreign data.
 * Defines: `open_queue()`, which returns `request`, `hand_off`, `overdue`, `hint`, `leave` and `waiters`. These receive
 * their keys as arguments.
 */
export const WAIT_QUEUE = `
local queue
local function open_queue()
if queue then return queue end
local function query(...) return run('w', ...) end

local function clock()
  local reply = query('TIME')
  return reply[1] * 1000 + math.floor(reply[2] / 1000)
end

local function read_entry(queue_key, number)
  return string.match(query('HMGET', queue_key, number)[1] or '', '^(%S+) (%d+) (%S+) (.*)$')
end

local function drop(queue_key, number, owner) query('HDEL', queue_key, number, '@' .. owner) end

-- Records a missed reservation. The waiter is skipped until its next request, and the other waiters of its process
-- until any of them sends one.
local function miss(queue_key, number, owner, expiry, channel, label)
  if channel == '-' then return drop(queue_key, number, owner) end
  query('HSET', queue_key, number, owner .. ' ' .. expiry .. ' ! ' .. label, '!' .. channel, 1, 'silent', 1)
end

-- Closes the gaps left by cancelled waiters, which would otherwise make scans of the queue ever slower.
local function renumber(queue_key, from)
  local all, entries, kept, entry_ttl = query('HGETALL', queue_key), {}, {}, query('PTTL', queue_key)
  for i = 1, #all, 2 do
    local number = tonumber(all[i])
    local owner = number and number >= from and string.match(all[i + 1], '^(%S+) %d+ %S+ ')
    if owner then entries[#entries + 1] = { number, owner, all[i + 1] }
    elseif string.sub(all[i], 1, 1) == '!' then kept[#kept + 1] = all[i]
    end
  end
  table.sort(entries, function(a, b) return a[1] < b[1] end)
  query('DEL', queue_key)
  for number, each in ipairs(entries) do query('HSET', queue_key, number, each[3], '@' .. each[2], number) end
  if #entries == 0 then return 1, 0 end
  for _, channel in ipairs(kept) do query('HSET', queue_key, channel, 1, 'silent', 1) end
  query('HSET', queue_key, 'first', 1, 'last', #entries, 'swept', 1)
  if entry_ttl > 0 then query('PEXPIRE', queue_key, entry_ttl) end
  return 1, #entries, #kept > 0
end

-- Returns the first and last entry numbers, and whether any waiter is being skipped.
local function bounds(queue_key)
  local fields = query('HMGET', queue_key, 'first', 'last', 'silent')
  local first, last = tonumber(fields[1] or 1), tonumber(fields[2] or 0)
  if not first or not last or last - first > 64 and last - first > query('HLEN', queue_key) then
    return renumber(queue_key, first or 1)
  end
  return first, last, fields[3]
end

-- Returns the number, owner, expiry, channel and label of the first entry that is neither expired nor skipped.
local function head(queue_key, now_ms, caller)
  local first, last, skipping = bounds(queue_key)
  local found = false
  for number = first, last do
    local owner, expiry, channel, label = read_entry(queue_key, number)
    if owner and tonumber(expiry) <= now_ms then
      drop(queue_key, number, owner)
      owner = nil
    end
    if owner then
      if not found and number > first then query('HSET', queue_key, 'first', number) end
      found = true
      if number == caller or not skipping or channel ~= '!' and not query('HMGET', queue_key, '!' .. channel)[1] then
        return number, owner, expiry, channel, label
      end
    end
  end
  if not found then query('DEL', queue_key) end
end

-- Reserves a free key. Returns the entry number, reservation deadline and label, or nil if no waiter is eligible.
local function reserve(queue_key, now_ms, caller)
  local awaited, limit = string.match(query('HMGET', queue_key, 'turn')[1] or '', '^(%d+) (%d+)$')
  while true do
    local number, owner, expiry, channel, label = head(queue_key, now_ms, caller)
    if not number or number == caller then return number end
    if number == tonumber(awaited) then
      if tonumber(limit) > now_ms then return number, limit, label end
    else
      local receivers = channel ~= '-' and redis.pcall(PUBLISH, channel, owner)
      if receivers ~= 0 then
        limit = now_ms + (type(receivers) == 'number' and ${RESERVATION_MS} or ${POLLING_RESERVATION_MS})
        query('HSET', queue_key, 'turn', number .. ' ' .. limit)
        return number, limit, label
      end
    end
    miss(queue_key, number, owner, expiry, channel, label)
  end
end

-- Adds or refreshes an entry. Returns its number, the retry delay and the reply code: 'q', or 'd' if its process
-- missed a notification, in which case the waiter polls until its next request.
local function join(queue_key, now_ms, owner, entry_ttl, channel, label)
  bounds(queue_key)
  local fields = query('HMGET', queue_key, '@' .. owner, 'last', 'first', 'swept', '!' .. channel, 'turn')
  local number, code = tonumber(fields[1] or (fields[2] or 0) + 1), 'q'
  if fields[5] then
    query('HDEL', queue_key, '!' .. channel)
    channel, code = '-', 'd'
  end
  local stored = owner .. ' ' .. (now_ms + entry_ttl) .. ' ' .. channel .. ' ' .. label
  if fields[1] then
    if fields[6] and string.match(fields[6], '^%d+') == fields[1] then query('HDEL', queue_key, 'turn') end
    query('HSET', queue_key, number, stored)
  else
    -- Remove the entries of served waiters here, so that the cleanup does not delay a handoff.
    local first = fields[3] or 1
    for old = tonumber(fields[4] or 1), first - 1 do
      local gone = read_entry(queue_key, old)
      if gone then drop(queue_key, old, gone) end
    end
    query('HSET', queue_key, number, stored, '@' .. owner, number, 'last', number, 'first', first, 'swept', first)
  end
  if query('PTTL', queue_key) < tonumber(entry_ttl) then query('PEXPIRE', queue_key, entry_ttl) end
  return number, channel == '-' and ${POLL_MS} or math.floor(entry_ttl / 3), code
end

-- Handles an acquire request. The remaining TTL is nil if the key is free. Returns the reply, or nil to grant.
local function request(queue_key, left, stored, owner, entry_ttl, channel, label)
  local now_ms, own_entry, retry_ms, code = clock(), nil, nil, nil
  if entry_ttl ~= '0' then own_entry, retry_ms, code = join(queue_key, now_ms, owner, entry_ttl, channel, label) end
  if left then
    -- The holder may be dead, so retry at expiry. Later waiters follow in sequence, in case earlier ones are dead too.
    if left >= 0 and left < retry_ms then
      retry_ms = math.min(retry_ms, left + ${EXPIRY_STAGGER_MS} * (own_entry - head(queue_key, now_ms, own_entry)))
    end
  else
    local number, expiry, first = reserve(queue_key, now_ms, own_entry)
    if number == own_entry then
      if own_entry then drop(queue_key, own_entry, owner) end
      return nil
    end
    stored = first
    if not own_entry then return 'h ' .. (expiry - now_ms) .. ' ' .. stored end
    -- Retry when the reservation ends.
    retry_ms = math.min(retry_ms, expiry - now_ms)
  end
  return code .. ' ' .. retry_ms .. ' ' .. stored
end

-- Notifies the next waiter that the key is free or, if there is none, the subscribers of the lease key.
local function hand_off(key, queue_key)
  local ok, number = pcall(function() return reserve(queue_key, clock()) end)
  if not ok or not number then redis.pcall(PUBLISH, key, '') end
end

-- Skips a notified waiter that has not acquired the key, unless it polls. Returns the owner that is notified next.
-- An entry number would not identify the waiter, because each new queue starts at 1.
local function overdue(queue_key, notified)
  local now_ms = clock()
  local first, owner, expiry, channel, label = head(queue_key, now_ms)
  if owner ~= notified or channel == '-' then return nil end
  miss(queue_key, first, owner, expiry, channel, label)
  local number = reserve(queue_key, now_ms)
  return number and (read_entry(queue_key, number))
end

-- Wakes the first waiter because the expiry time of the key has changed.
local function hint(queue_key)
  local _, owner, _, channel = head(queue_key, clock())
  if owner and channel ~= '-' then query(PUBLISH, channel, owner) end
end

local function leave(key, queue_key, owner)
  local number = query('HMGET', queue_key, '@' .. owner)[1]
  if not number then return end
  drop(queue_key, number, owner)
  if query('EXISTS', key) == 0 then reserve(queue_key, clock()) end
end

-- Returns the labels of up to 100 waiters, each after a separator that no encoded label contains.
local function waiters(queue_key)
  local now_ms, labels = clock(), {}
  local first, last = bounds(queue_key)
  for number = first, last do
    local owner, expiry, _, label = read_entry(queue_key, number)
    if owner and tonumber(expiry) > now_ms then labels[#labels + 1] = '%|' .. label end
    if #labels == 100 then break end
  end
  return table.concat(labels)
end

queue = { request = request, hand_off = hand_off, overdue = overdue, hint = hint, leave = leave, waiters = waiters }
return queue
end
`
