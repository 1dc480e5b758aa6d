/**
 * The scripts that need no owner token. Both reply `n` if the key is not held. In these fragments, `i` numbers the `n`
 * requests of a batch.
 * - `KEYS[i]` is a lease, and `KEYS[n + i]` its queue.
 * - `call(…)` runs a command, and returns a failure as a table with `err`.
 * - `run(code, …)` runs a command, and ends the request if it fails. If the key contains foreign data, the reply is
 *   `code`: `f` for a lease.
 * - `read_lease(key, code)` uses `run`, and returns the owner, fence, state, grant time and label, or nothing if the
 *   key is free. The states are `h` held, `r` revoked and `k` kept.
 */
import { WAIT_QUEUE } from './wait-queue.js'

/**
 * Parameters: force (0 or 1), or `=` and the token of the only lease to delete. Channel: for revocations.
 * Replies: `d` deleted, `r` renewals are now refused.
 *
 * Inputs: `n`, `KEYS`, `parameters`, `CHANNEL`, `call`, `run`, `read_lease`, and `open_queue` from `WAIT_QUEUE`.
 * Defines: `handle(i)`.
 */
export const REVOKE = `
${WAIT_QUEUE}
local function handle(i)
  local key, force = KEYS[i], parameters[i] ~= '0'
  local owner, fence, state, since, label = read_lease(key, 'f')
  if not owner then return 'n' end
  if #parameters[i] > 1 and parameters[i] ~= '=' .. fence then return 'n' end
  if force then run('f', 'DEL', key)
  elseif state == 'h' then
    run('f', 'SET', key, table.concat({ 'hf1', owner, fence, 'r', since, label }, ' '), 'KEEPTTL')
  end
  call('PUBLISH', CHANNEL, key)
  if force then open_queue().hand_off(key, KEYS[n + i]) end
  return force and 'd' or 'r'
end
`

/**
 * Reply: `v <pttl> <age in µs> <fence> <state> <label>`, followed by the labels of the first 100 waiters.
 *
 * Inputs: `n`, `KEYS`, `run`, `read_lease`, and `open_queue` from `WAIT_QUEUE`.
 * Defines: `handle(i)`.
 */
export const INSPECT = `
${WAIT_QUEUE}
local function handle(i)
  local owner, fence, state, since, label = read_lease(KEYS[i], 'f')
  if not owner then return 'n' end
  local time, left = run('f', 'TIME'), run('f', 'PTTL', KEYS[i])
  local age = string.format('%.0f', time[1] * 1e6 + time[2] - since)
  local ok, waiters = pcall(open_queue().waiters, KEYS[n + i])
  return table.concat({ 'v', left, age, fence, state, label }, ' ') .. (ok and waiters or '')
end
`
