import { virtualEnvironment } from '../../../lab/simulation/index.js'
import type { Store } from '../../../src/store.js'
import { type MemoryServer, memoryServer } from '../../../src/stores/memory.js'
import { conformance, type Harness, type Registered } from '../../../src/verification/conformance/index.js'

/** Returns a client factory. It is called once per backend, so that clients can share state. */
export type Clients = (server: MemoryServer) => () => Store

export interface SuiteResult extends Registered {
  /** The error message of each failed check, by check name. */
  readonly failed: ReadonlyMap<string, string>
  readonly notes: readonly string[]
}

/** Runs the suite on a new memory server, without a test runner. */
export async function collect(clients: Clients, over: Partial<Harness> = {}): Promise<SuiteResult> {
  const environment = virtualEnvironment(1)
  const server = memoryServer({ environment })
  const connect = clients(server)
  const runs: [string, (context: object) => Promise<void>][] = []
  const registered = await conformance({
    name: 'collected',
    test: (name, run) => runs.push([name.slice('collected: '.length), run]),
    open: async () => connect(),
    // To a store that cannot detect crashes, a killed holder is one that never renews.
    kill: async (claim) => void (await connect().acquire(claim, { signal: new AbortController().signal })),
    wait: environment.advance,
    environment,
    slackMs: 0,
    ...over,
  })
  const failed = new Map<string, string>()
  const notes: string[] = []
  const context = { diagnostic: (note: string) => notes.push(note) }
  for (const [name, run] of runs) {
    await run(context).catch((error: unknown) =>
      failed.set(name, error instanceof Error ? error.message : String(error)),
    )
  }
  return { ...registered, failed, notes }
}
