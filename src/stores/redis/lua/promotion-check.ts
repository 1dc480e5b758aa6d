/** The part of a script that notices that the server was promoted from a replica; see `shared/promotion-wait.ts`. */
import { PROMOTION_WAIT } from '../../shared/promotion-wait.js'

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
    if age >= 0 and age < ${PROMOTION_WAIT.maxMs + PROMOTION_WAIT.marginMs} then promoted_ms = age end
    status = string.format('ok %s %.0f:%s %d\\n', marker, since, id or '-', promoted_ms and 0 or 1)
  end
end
`
