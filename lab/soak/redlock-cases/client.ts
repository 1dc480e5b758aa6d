/** A client process that acts only on command. Even its heartbeats are commands, so a script fixes their order. */
import { openMembers } from '../../../src/connect/open.js'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import type { Lease } from '../../../src/core/lease.js'
import { LeaseError } from '../../../src/errors.js'
import { createLeases } from '../../../src/leases.js'

export type Command = keyof typeof COMMANDS

/** The state after a command. */
export interface Reply {
  readonly held: boolean
  /** `null` if the client has never acquired the key. */
  readonly fence: bigint | null
  readonly error: LeaseFailure | null
}

interface LeaseFailure {
  readonly message: string
  readonly reason: unknown
}

const { urls, ttlMs, memberTimeoutMs }: { urls: string[]; ttlMs: number; memberTimeoutMs: number } = JSON.parse(
  process.argv[2] ?? '',
)
const members = urls.map(parseStoreUrl).filter((member) => member.kind !== 'refuse')
const store = await openMembers(members, { trustRestart: false }, { memberTimeoutMs })
const leases = createLeases(store, { ttlMs, callTimeoutMs: ttlMs / 2, onWarning() {} })
let lease: Lease | null = null

const COMMANDS = {
  /** Connects, compares the server clocks and loads the scripts. */
  probe: () => leases.run('warm-up', { waitMs: 2 * ttlMs }, () => {}),
  async acquire() {
    lease = await leases.acquire('disputed', { waitMs: 0, heartbeat: false })
  },
  heartbeat: () => lease?.renew(),
  check() {},
}

function reply(error: LeaseFailure | null): void {
  process.send?.({ held: lease?.held ?? false, fence: lease?.fence ?? null, error } satisfies Reply)
}

process.on('disconnect', () => process.exit())
process.on('message', async (command: Command) => {
  try {
    await COMMANDS[command]()
    reply(null)
  } catch (error) {
    if (!(error instanceof LeaseError)) throw error
    reply({ message: error.message, reason: 'reason' in error ? error.reason : null })
  }
})
reply(null)
