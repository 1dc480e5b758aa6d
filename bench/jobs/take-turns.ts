/** The client of the handoff benchmark. Its callers take turns on one key, and it reports each turn. */
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { hostNow } from '../support/host-clock.js'

export interface TurnsConfig {
  /** The URL of the module that exports `connect`. */
  readonly library: string
  readonly urls: readonly string[]
  readonly key: string
  readonly callers: number
  readonly holdMs: number
  readonly hasThread: boolean
}

export interface Turn {
  readonly requested: number
  readonly started: number
  readonly ended: number
  readonly fence: bigint
}

const { library, urls, key, callers, holdMs, hasThread }: TurnsConfig = JSON.parse(process.argv[2] as string)
process.on('disconnect', () => process.exit())
const { connect }: typeof import('../../src/connect/index.js') = await import(library)
const heartbeat = hasThread ? 'thread' : undefined
const leases = await connect(urls.length > 1 ? urls : (urls[0] as string), { heartbeat, onWarning() {} })
await leases.run(`${key}-${process.pid}`, () => {})
process.send?.('ready')
await once(process, 'message')

async function takeTurns(): Promise<never> {
  for (;;) {
    const requested = hostNow()
    const turn = await leases.run(key, async ({ fence }): Promise<Turn> => {
      const started = hostNow()
      await sleep(holdMs)
      return { requested, started, ended: hostNow(), fence }
    })
    process.send?.(turn)
  }
}

await Promise.all(Array.from({ length: callers }, takeTurns))
