import { GRACE_TRIAL_OWNER } from '../../../util/trial.js'

/**
 * Access to the fence counter. Fencing tokens stay decimal strings without leading zeros, because Lua numbers are exact
 * only up to 2^53 and print in exponent notation.
 *
 * Inputs: the last of `KEYS`, which is the counter, and `run`. `run('c', …)` runs a command and ends the request if it
 * fails. Like `error({ 'c' })`, it replies `c` if the counter contains foreign data.
 * Defines: `greater(a, b)`, `read_counter()` and `write_counter(owner, value)`.
 */
export const COUNTER = `
local function greater(a, b) return #a > #b or (#a == #b and a > b) end

local function read_counter()
  local stored = run('c', 'GET', KEYS[#KEYS])
  if stored and not string.find(stored, '^[1-9]%d*$') then error({ 'c' }) end
  return stored or '0'
end

-- A durable server that restarts with a counter has no grace period, so a trial during that period must not create one.
local function write_counter(owner, value)
  local is_trial = string.sub(owner, 1, ${GRACE_TRIAL_OWNER.length}) == '${GRACE_TRIAL_OWNER}'
  if is_trial then run('c', 'SET', KEYS[#KEYS], value, 'XX') else run('c', 'SET', KEYS[#KEYS], value) end
end
`
