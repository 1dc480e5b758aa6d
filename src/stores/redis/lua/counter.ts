/**
 * Access to the fence counter. Fencing tokens stay decimal strings without leading zeros, because Lua numbers are exact
 * only up to 2^53 and print in exponent notation.
 */
export const COUNTER = `
local function greater(a, b) return #a > #b or (#a == #b and a > b) end

local function read_counter()
  local counter = run('c', 'GET', KEYS[#KEYS])
  if counter and not string.find(counter, '^[1-9]%d*$') then error({ 'c' }) end
  return counter or '0'
end
`
