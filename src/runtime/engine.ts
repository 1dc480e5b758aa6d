/** The JavaScript runtime. Bun and Deno imitate `process.release`, so only their own version fields tell them apart. */
export const ENGINE: 'node' | 'bun' | 'deno' | 'unknown' = identify()

function identify(): typeof ENGINE {
  if (process.versions?.bun) return 'bun'
  if (process.versions?.deno) return 'deno'
  return process.release?.name === 'node' ? 'node' : 'unknown'
}
