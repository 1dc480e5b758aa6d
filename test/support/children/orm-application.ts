/** An application on the ORM that its argument names. It answers each line of JSON on stdin with the event `done`. */
import { writeSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import { type CheckFenceOptions, checkFence, type Fenced, rowGuard } from '../../../src/fencing/index.js'
import { StaleFenceError } from '../../../src/index.js'
import { ORMS, type Orm } from '../orms/clients.js'
import { checkedWrite } from '../orms/manual.js'
import { runExample } from '../repository/manual.js'

export interface Request {
  readonly action: 'write' | 'update' | 'migrate'
  readonly url: string
  /** The token of a write. */
  readonly fence?: number
  /** Makes the lease appear to have ended. */
  readonly hasEnded?: boolean
  /** Statements to run in the write's transaction, before the check. */
  readonly statements?: readonly string[]
  /** Sets the total of the first invoice through `rowGuard`, instead of the check. */
  readonly total?: number
  /** Stops the process after the check. When it resumes, it commits at once or waits first. */
  readonly pause?: 'commits' | 'waits'
  /** The members of an object literal, as the manual gives them. */
  readonly settings?: string
  readonly columns?: string
  readonly directory?: string
}

console.log = console.error // Knex logs to stdout, which carries the events.

const [name] = process.argv.slice(2)
const report = (event: object) => writeSync(1, `${JSON.stringify(event)}\n`)
const parse = (members = ''): object => new Function(`return {${members}}`)()
const readSockets = () => sleep(50).then(nextTurn).then(nextTurn)
process.on('warning', ({ name, message }) => name === 'HoldfastWarning' && report({ event: 'warning', message }))

function write({ scope }: Orm, { url, fence, hasEnded, statements, total, pause }: Request): Promise<void> {
  return runExample(checkedWrite(name, url.split(':')[0]), {
    ...scope,
    // These tests are about the token, so the example's last check always passes.
    lease: { key: 'billing', fence: BigInt(fence), held: !hasEnded, assertHeld() {} },
    async checkFence(lease: Fenced, options: CheckFenceOptions) {
      if (total) return rowGuard({ ...options, table: 'invoices' }).update(lease, { id: 1 }, { total })
      for (const sql of statements) await options.run({ sql, strings: [sql], params: [] })
      await checkFence(lease, options)
      if (!pause) return
      report({ event: 'checked' })
      process.kill(process.pid, 'SIGSTOP')
      if (pause === 'waits') await readSockets()
    },
  })
}

const opened = new Map<string, Orm>()
for await (const line of createInterface({ input: process.stdin })) {
  const request: Request = JSON.parse(line)
  const { action, url, settings, columns, directory } = request
  const setup = { url, directory, settings: parse(settings), columns: parse(columns), hasListeners: true }
  if (!opened.has(url)) opened.set(url, await ORMS[name](setup))
  const orm = opened.get(url)
  const outcome = await (action === 'write' ? write(orm, request) : orm[action]()).then(
    () => 'ok',
    (error) => (error instanceof StaleFenceError ? 'stale' : `failed: ${error.stack}`),
  )
  // A pool can hand the closed connection out again until the driver has read the end of its socket.
  if (request.pause) await readSockets()
  report({ event: 'done', outcome })
}
process.exit()
