/**
 * Reads that must come from the master. A proxy may send GET to a lagging replica, or answer it from a cache, but it
 * must assume that EVAL writes. These scripts are short, and EVALSHA could cost a second round trip.
 */

/** Has the replies and errors of GET. */
export const getFromMaster = (key: string): string[] => ['EVAL', "return redis.pcall('GET', KEYS[1])", '1', key]

/** A whole script. KEYS: the keys to read. It has no ARGV. */
export const GET_ALL = `local values = {}
for i = 1, #KEYS do values[#values + 1] = redis.call('GET', KEYS[i]) or nil end
return values`

/** Returns the values of the keys that exist. MGET would need a permission that the store does not ask for. */
export const getAllFromMaster = (keys: readonly string[]): string[] => ['EVAL', GET_ALL, String(keys.length), ...keys]

/**
 * KEYS: a lease, then records. ARGV: an owner. Returns the records only if that owner has the lease, which proves that
 * the server executed the grant first.
 */
export const READ_AHEAD = `local values = {}
if string.match(redis.call('GET', KEYS[1]) or '', '^hf1 (%S+)') ~= ARGV[1] then return values end
for i = 2, #KEYS do values[i - 1] = redis.call('GET', KEYS[i]) end
return values`
