import { connect, registerDrivers } from 'holdfast/connect'
import * as ioredis from 'ioredis'

// A standalone build contains only the packages that the application imports.
registerDrivers({ ioredis })

/** Next.js evaluates this module once per bundle and again after each edit, so the instance is kept outside it. */
export function getLeases() {
  globalThis.holdfastLeases ??= connect(process.env.LOCK_URL)
  return globalThis.holdfastLeases
}
