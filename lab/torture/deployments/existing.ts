import { adapterFor, type StoreDescription } from '../../../src/connect/store-url.js'
import type { Deployment } from './deployment.js'

const DEFAULT_TTL_MS = 3_000

/** Describes the user's own store. It has no server faults. */
export const existingDeployment = (members: readonly StoreDescription[], ttlMs = DEFAULT_TTL_MS): Deployment => ({
  urls: members.map((member) => adapterFor(member).format(member)),
  ttlMs,
  sessionMs: Math.max(...members.map((member) => adapterFor(member).longestSessionMs ?? 0)),
  isFile: members.some((member) => adapterFor(member).filePath),
  faults: {},
  end: async () => {},
})
