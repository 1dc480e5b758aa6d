/** The part of a script that notices that the server was promoted from a replica; see `shared/promotion-wait.ts`. */
import { LONGEST_WAIT_MS, SHORTEST_WAIT_MS } from '../../shared/promotion-wait.js'

/**
 * A promotion gives the server a new `master_replid`, and keeps the former one as `master_replid2`. Redis does not say
 * when that happened, so the last key records when a client first noticed the new ID.
 *
 * A master that restarts from a snapshot also has a `master_replid2`, but its statistics show that it has never been a
 * replica. A record is obeyed whatever ID it names, so that a restart does not end a wait.
 *
 * The last two arguments are the server time in µs until which the check may be skipped, and `<time>:<ID>` for
 * each record that the client has seen. After a check, the status line is
 * `ok <marker> <time>:<ID, or -> <1 if no caller has to wait, or 0>`.
 * Replies, for every request: `j` the key contains foreign data.
 *
 * Inputs: the last of `KEYS`, `ARGV`, `marker`, `status`, `now` (the server's time in µs), and `call`, which runs a
 * command and returns a failure as a table.
 * Defines: `promoted_ms`, the age of the record, or nil if no caller has to wait.
 * It removes its key from `KEYS`, so that later fragments find the fence counter in the last place.
 */
export const CHECK_PROMOTION = `
local promotion_key, promoted_ms = table.remove(KEYS), nil
if now - ARGV[n + 6] > 0 then
  local info = call('INFO', 'replication')
  -- A replica refuses the grant by itself, and must be checked again afterwards.
  if type(info) == 'string' and not string.find(info, 'role:slave', 1, true) then
    local id = string.find(info, 'master_replid2:0*[1-9a-f]') and string.match(info, 'master_replid:(%x+)')
    local record, now_ms = call('GET', promotion_key), math.floor(now / 1000)
    local since, recorded = string.match(type(record) == 'string' and record or '', '^hf1 (%d+) (%x+)$')
    if id and record and not since then
      local is_foreign = not record.err or string.find(record.err, 'WRONGTYPE', 1, true)
      return is_foreign and status .. 'j' or 'e GET ' .. record.err
    end
    since = tonumber(since or 0)
    if id and (id ~= recorded or since > now_ms) then
      local seen = tonumber(string.match(ARGV[n + 7], '(%d+):' .. id) or now_ms + 1)
      local was_replica = seen > now_ms and (
        not string.find(tostring(call('INFO', 'stats')), 'total_net_repl_input_bytes:0%s') or
        string.find(string.gsub(tostring(call('INFO', 'commandstats')), 'slaveof', 'replicaof'), 'cmdstat_replicaof:'))
      since = was_replica and now_ms or math.max(since <= now_ms and since or 0, seen <= now_ms and seen or 0)
      local reply = call('SET', promotion_key, string.format('hf1 %.0f %s', since, id))
      if reply.err then return 'e SET ' .. reply.err end
    end
    local age = now_ms - since
    if age >= 0 and age < ${LONGEST_WAIT_MS} then promoted_ms = age end
    status = string.format('ok %s %.0f:%s %d\\n', marker, since, id or '-', promoted_ms and 0 or 1)
  end
end
`

/**
 * Keeps the longest wait that a lease has needed, so that a replica usually has it long before it lacks such a lease.
 * A request that must still wait records nothing, because it would prolong the wait of the others without a reason.
 * Foreign data is left unchanged, and stands for the longest possible wait.
 *
 * Inputs: `wait_key`, which is nil in a script that does not check for promotions, `promoted_ms` and `call`.
 * Defines: `wait_left(wait)`, which returns the ms that a request with that wait of its own must still wait, or nil.
 * It runs no command for the shortest wait, unless a promotion is recent.
 */
export const LONGEST_WAIT = `
local longest_wait
local function wait_left(wait)
  wait = tonumber(wait)
  if not wait_key or wait == 0 or not promoted_ms and wait <= ${SHORTEST_WAIT_MS} then return end
  if not longest_wait then
    local stored = call('GET', wait_key) or 'hf1 ${SHORTEST_WAIT_MS}'
    local ms = type(stored) == 'string' and string.match(stored, '^hf1 (%d+)$')
    longest_wait = math.min(tonumber(ms or ${LONGEST_WAIT_MS}), ${LONGEST_WAIT_MS})
  end
  local left = promoted_ms and math.max(wait, longest_wait) - promoted_ms
  if left and left > 0 then return left end
  if wait > longest_wait then
    longest_wait = wait
    call('SET', wait_key, 'hf1 ' .. wait)
  end
end
`
