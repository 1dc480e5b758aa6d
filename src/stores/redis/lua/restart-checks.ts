/**
 * The part of each script that detects restarts and failovers hidden by a proxy. Both checks use an incarnation marker:
 * the address of a Lua table, which is free to read and changes at restart unless address randomization is disabled.
 */

/**
 * `run-id` needs INFO inside scripts. `record` is the fallback, and `none` is for `serverChecks: false`. A Cluster in a
 * quorum uses `both`, because a master's uptime says nothing about a slot that it has taken over.
 */
export type RestartCheck = 'run-id' | 'record' | 'both' | 'none'

export const checksRunId = (check: RestartCheck): boolean => check === 'run-id' || check === 'both'
export const checksRecord = (check: RestartCheck): boolean => check === 'record' || check === 'both'

/**
 * The last argument is the marker that the client knows. If it differs, the script checks the `run_id` before doing
 * anything else. The status line is then `ok <marker>`, or `? <run_id>` if the server is a different process.
 *
 * Inputs: `RESTART`, which is that argument, and `call`, which runs a command and returns a failure as a table.
 * Unless it ends the script, it leaves the status line in `status`.
 */
export const checkRunId = (runId: string): string => `
local marker = tostring(redis)
if RESTART ~= marker then
  local info = call('INFO', 'server')
  if type(info) == 'table' then return 'e INFO ' .. tostring(info.err) end
  local id = string.match(info, 'run_id:(%x+)')
  if id ~= '${runId}' then return '? ' .. tostring(id) end
  status = 'ok ' .. marker .. '\\n'
end
`

/**
 * The last key records when the current process was first seen. Data loss removes the record, and in a snapshot, a
 * replica or a moved slot it names another process. This does not depend on INFO, which a proxy may answer with the age
 * of the whole database.
 *
 * A verified `runId` names the process better than the marker: it never repeats, and survives SCRIPT FLUSH. The marker
 * is still accepted, or clients with and without a `runId` would keep restarting each other's grace period.
 *
 * Replies, for every request: `s <remaining ms>` in the grace period, `i` the key contains foreign data.
 *
 * Inputs: the last of `KEYS`, `status` (the first line of the reply), and `call`, which runs a command and returns a
 * failure as a table.
 * It removes its key from `KEYS`, so that later fragments find the fence counter in the last place.
 */
export const checkRecord = (graceMs: number, runId: string | null): string => `
do
  local key, process = table.remove(KEYS), ${runId === null ? 'tostring(redis)' : `'${runId}'`}
  local time, record = call('TIME'), call('GET', key)
  if time.err then return 'e TIME ' .. time.err end
  if record and record.err then
    return string.find(record.err, 'WRONGTYPE', 1, true) and status .. 'i' or 'e GET ' .. record.err
  end
  local now = time[1] * 1000 + math.floor(time[2] / 1000)
  local since, recorded = string.match(record or '', '^hf1 (%d+) (.+)$')
  if record and not since then return status .. 'i' end
  if recorded ~= process and recorded ~= tostring(redis) or tonumber(since) > now then
    since = now
    local reply = call('SET', key, string.format('hf1 %.0f %s', now, process))
    if reply.err then return 'e SET ' .. reply.err end
  end
  local remaining = since + ${graceMs} - now
  if remaining > 0 then return status .. string.format('s %.0f', remaining) end
end
`
