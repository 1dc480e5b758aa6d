/**
 * Access to the fence counter. Fencing tokens stay decimal strings without leading zeros, because Lua numbers are exact
 * only up to 2^53 and print in exponent notation.
 */
export const COUNTER = `
local function greater(a, b) return #a > #b or (#a == #b and a > b) end

local function read_counter()
  local stored = run('c', 'GET', KEYS[#KEYS])
  if stored and not string.find(stored, '^[1-9]%d*$') then error({ 'c' }) end
  return stored or '0'
end
`
