/**
 * The watchdog process, which terminates the command if holdfast is killed or stopped.
 *
 * It reads orders from stdin (see watchdog/protocol.ts); end of input means that holdfast has exited. If orders are
 * passed as an argument instead, the backup watchdog started this process and holdfast has already exited.
 */
import { writeSync } from 'node:fs'
import { Socket } from 'node:net'
import type { Readable } from 'node:stream'
import { ENGINE } from '../runtime/engine.js'
import { sleep, systemEnvironment } from '../runtime/environment.js'
import { formatDuration } from '../util/format-duration.js'
import { detachStderr, flushMessages, say } from './output/output.js'
import { removeGroup } from './process/cgroup.js'
import type { ProcessInfo } from './process/processes.js'
import { reportSurvivors } from './process/terminate.js'
import { ProcessTree } from './process/tree.js'
import { Guard, type GuardEvents } from './run/guard.js'
import type { Plan } from './run/plan.js'
import { ACTING, BACKUP_DONE, BACKUP_PIPE, decodeOrders, senderTime, type WatchdogOrders } from './watchdog/protocol.js'

/** How long to wait for stderr to drain before exiting. */
const FLUSH_MS = 500
/** Delay before a final scan. A command that was being spawned when holdfast died briefly has no cookie. */
const FINAL_SCAN_DELAY_MS = 50
const STDOUT = 1
/** A smaller change of the deadline is a resend of the same orders, not a renewal. */
const MIN_RENEWAL_MS = 10
const environment = systemEnvironment()
const { clock } = environment

/** The state of the lease as last reported by holdfast. */
class ReportedLease {
  readonly #abort = new AbortController()
  deadline = Number.POSITIVE_INFINITY

  get signal(): AbortSignal {
    return this.#abort.signal
  }

  get remainingMs(): number {
    return Math.max(this.deadline - clock.now(), 0)
  }

  abandon(): void {
    this.#abort.abort()
  }
}

detachStderr()
const lease = new ReportedLease()
let orders: WatchdogOrders | null = null
let guard: Guard | null = null
let tree: ProcessTree | null = null
let isActing = false
let isOrphaned = false
let isFinalScan = false

function handleOrders(line: string): void {
  reply('')
  if (isActing) return
  const before = orders
  orders = decodeOrders(line)
  const { deadline, killAt, plan } = orders
  const end = killAt === null ? deadline : killAt + plan.marginMs
  lease.deadline = clock.now() + end - senderTime(orders, environment)
  if (guard && before?.killAt === killAt && before.root.pid === orders.root.pid) {
    guard.check()
    if (!isActing && deadline > before.deadline + MIN_RENEWAL_MS) tree?.remember()
    return
  }
  guard?.stop()
  if (before?.root.pid !== orders.root.pid) tree = new ProcessTree(orders.root)
  watch(orders, createEvents(orders))
}

function watch(current: WatchdogOrders, events: GuardEvents): void {
  tree ??= new ProcessTree(current.root)
  guard = new Guard(lease, clock, delayPlan(current), tree, events, { waitsForCommand: false })
  void guard.terminated.then(finish)
}

/**
 * Delays the plan so that holdfast acts first: TERM, which must not be sent twice, by a quarter of the margin and KILL
 * by an eighth. If holdfast is already terminating the command, there is no TERM and KILL is delayed by half the
 * margin.
 */
function delayPlan({ plan, killAt }: WatchdogOrders): Plan {
  if (killAt !== null) return { ...plan, marginMs: plan.marginMs / 2, graceMs: 0 }
  return { ...plan, marginMs: (plan.marginMs * 7) / 8, graceMs: Math.max(plan.graceMs - plan.marginMs / 8, 0) }
}

const createEvents = ({ key, holdfast, killAt }: WatchdogOrders): GuardEvents => ({
  deadlineMoved: () => {},
  terminating: (killInMs) => {
    announceAction()
    say(
      `holdfast (pid ${holdfast}) is not responding and the lease on ${JSON.stringify(key)} is about to expire; ` +
        `sent SIGTERM to the command, SIGKILL follows in ${formatDuration(killInMs)}`,
    )
  },
  killing: () => {
    const shouldReport = isOrphaned || (!isActing && killAt === null)
    announceAction()
    const why = isOrphaned ? 'exited unexpectedly' : 'is not responding'
    if (shouldReport)
      say(
        `holdfast (pid ${holdfast}) ${why}; ` +
          `sent SIGKILL to its command, which must not run without the lease on ${JSON.stringify(key)}`,
      )
  },
})

const IGNORE_EVENTS: GuardEvents = { deadlineMoved: () => {}, terminating: () => {}, killing: () => {} }

/** Notifies holdfast before any signal is sent, so that it does not mistake the termination for a normal exit. */
function announceAction(): void {
  isActing = true
  reply(ACTING)
}

async function finish(survivors: readonly ProcessInfo[]): Promise<void> {
  if (isOrphaned && orders && !isFinalScan) {
    isFinalScan = true
    await sleep(clock, FINAL_SCAN_DELAY_MS, { keepAlive: true })
    return watch(orders, IGNORE_EVENTS)
  }
  reportSurvivors(survivors)
  if (isOrphaned && orders && orders.root.cgroup !== null) removeGroup(orders.root.cgroup)
  tryWrite(BACKUP_PIPE, BACKUP_DONE)
  await flushMessages(FLUSH_MS)
  process.exit(0)
}

function handleParentExit(): void {
  isOrphaned = true
  lease.abandon()
  if (!guard) process.exit(0)
}

const reply = (word: string): void => tryWrite(STDOUT, `${word}\n`)

function tryWrite(fd: number, text: string): void {
  try {
    writeSync(fd, text)
  } catch {
    // The reading process has exited.
  }
}

// Ignore signals that a service manager or a hangup broadcasts: the watchdog must outlive the command.
for (const signal of ['SIGHUP', 'SIGINT', 'SIGQUIT', 'SIGTERM', 'SIGUSR1', 'SIGUSR2', 'SIGPIPE'] as const)
  process.on(signal, () => {})

const [, , line] = process.argv
if (line === undefined) {
  let text = ''
  // Bun does not read from a socket that was created from a descriptor.
  const stdin: Readable = ENGINE === 'bun' ? process.stdin : new Socket({ fd: 0 })
  stdin.setEncoding('utf8').on('data', (chunk: string) => {
    const lines = (text + chunk).split('\n')
    text = lines.pop() ?? ''
    // After a slow start or a pause, earlier lines hold deadlines that renewals have extended since.
    const latest = lines.at(-1)
    if (latest !== undefined) handleOrders(latest)
  })
  stdin.on('error', handleParentExit).on('close', handleParentExit).on('end', handleParentExit)
} else {
  handleOrders(line)
  handleParentExit()
}
