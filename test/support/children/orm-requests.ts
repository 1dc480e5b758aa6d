/** Changes an invoice through the ORM that its argument names. It answers each line of JSON with the event `done`. */
import { writeSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import * as fencing from '../../../src/fencing/index.js'
import { type CheckFenceOptions, checkFence, type Fenced, isStaleFence } from '../../../src/fencing/index.js'
import { ORMS, type Orm } from '../orms/clients.js'
import { edited, runExample } from '../repository/manual.js'

export interface InvoiceRequest {
  readonly action: keyof typeof ACTIONS
  readonly url: string
  /** The entity's further properties, as the members of an object literal. */
  readonly columns: string
  /** One of the manual's fenced writes. */
  readonly code: string
  readonly fence?: string
  /** What to add to the total. Default 1. */
  readonly amount?: number
  /** The statement that sets the idle timeout before `checkFence()`. */
  readonly timeout?: string
  readonly readsFirst?: boolean
  /** Stops the process between its read and its write. When it resumes, other queries use the pool first, or none. */
  readonly pause?: 'busy' | 'quiet'
  /** The calls that record the token and that write, under a trigger. */
  readonly calls?: readonly [string, string]
}

console.log = console.error // Knex logs to stdout, which carries the events.

const report = (event: object) => writeSync(1, `${JSON.stringify(event)}\n`)
const tenTimes = (work: () => Promise<unknown>): Promise<unknown>[] => Array.from({ length: 10 }, work)
const inRequest = ({ invoices }: Orm, work: () => Promise<void>): Promise<void> => invoices.request?.(work) ?? work()

function stop(): void {
  report({ event: 'stopping' })
  process.kill(process.pid, 'SIGSTOP')
}

function add({ scope, invoices }: Orm, request: InvoiceRequest, lease: Fenced): Promise<void> {
  const { code, amount = 1, timeout, pause } = request
  return runExample(edited(code, /\/\/ Read and write through tx.*/, 'await work(tx)'), {
    ...fencing,
    ...scope,
    // Most of these tests pass only a token, for which the example's last check always passes.
    lease: 'assertHeld' in lease ? lease : { ...lease, assertHeld() {} },
    async checkFence(_: Fenced, options: CheckFenceOptions) {
      if (timeout) await options.run({ sql: timeout, strings: [timeout], params: [] })
      await checkFence(lease, options)
    },
    async work(tx: unknown) {
      try {
        const invoice = await invoices.load(tx)
        if (pause) {
          stop()
          await sleep(50).then(nextTurn).then(nextTurn)
        }
        if (pause === 'busy') await Promise.allSettled(tenTimes(() => invoices.load()))
        await invoices.save(invoice, { total: invoice.total + amount }, tx)
      } finally {
        // postgres.js rejects a closed transaction while its callback is still running.
        report({ event: 'worked' })
      }
    },
  })
}

const ACTIONS = {
  add: (orm: Orm, request: InvoiceRequest): Promise<void> =>
    inRequest(orm, () => add(orm, request, { key: 'billing', fence: BigInt(request.fence) })),

  async addTenTimes(orm: Orm, request: InvoiceRequest): Promise<void> {
    await using leases = await connect(`${request.url}?locks=table&trust-restart=yes`)
    let ready = 0
    const handle = async (): Promise<void> => {
      if (request.readsFirst) await orm.invoices.load()
      ready++
      while (ready < 10) await sleep(5)
      await leases.run('billing', (lease) => add(orm, request, lease))
    }
    await Promise.all(tenTimes(() => inRequest(orm, handle)))
  },

  addWithUnsavedNote: (orm: Orm, request: InvoiceRequest): Promise<void> =>
    inRequest(orm, async () => {
      const invoice = await orm.invoices.load()
      invoice.note = 'seen'
      await add(orm, request, { key: 'billing', fence: 1n })
      await orm.invoices.save(invoice, {})
    }),

  addUnderTrigger: (orm: Orm, { fence, calls }: InvoiceRequest): Promise<void> =>
    inRequest(orm, async () => {
      const [advance, write] = calls.map((call) => orm.invoices.calls[call])
      const lockVersion = BigInt(fence)
      await advance({}, { lockVersion }, () => {})
      const invoice = await orm.invoices.load()
      await write(invoice, { total: invoice.total + 1, lockVersion }, stop)
    }),
}

for await (const line of createInterface({ input: process.stdin })) {
  const request: InvoiceRequest = JSON.parse(line)
  const columns = new Function(`return {${request.columns}}`)()
  const orm = await ORMS[process.argv[2]]({ url: request.url, columns, hasListeners: !!request.timeout })
  const outcome = await ACTIONS[request.action](orm, request).then(
    () => 'ok',
    (error) => (isStaleFence(error) ? 'stale' : `failed: ${error.stack}`),
  )
  report({ event: 'done', outcome })
}
process.exit()
