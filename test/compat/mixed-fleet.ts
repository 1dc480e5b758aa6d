import { createFleet } from '../support/simulation/fleet.js'
import type { Version } from './versions.js'

export const codeOf = async (version: Version) => ({ ...(await version.load('.')), ...(await version.load('./cron')) })

/** `upgrade` selects the version of later replicas, and of the operator who reads the history. */
export async function mixedFleet(version: Version) {
  const code = await codeOf(version)
  const upgrade = async (next: Version) => void Object.assign(code, await codeOf(next))
  return { fleet: createFleet('2030-01-01T00:30Z', { code }), upgrade }
}
