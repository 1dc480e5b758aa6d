/**
 * The watchdog process, which terminates the command if holdfast is killed or stopped.
 *
 * It reads orders from stdin (see watchdog/protocol.ts); end of input means that holdfast has exited. If orders are
 * passed as an argument instead, the backup watchdog started this process and holdfast has already exited.
 */
import { writeSync } from 'node:fs'
import { Socket } from 'node:net'
import { sleep, systemEnvironment } from '../runtime/environment.js'
import { formatDuration } from './output/duration.js'
import { flushed, leaveStderrAlone, say } from './output/output.js'
import { removeGroup } from './process/cgroup.js'
import { sayNotEnded } from './process/ending.js'
import type { ProcessInfo } from './process/processes.js'
import { Tree } from './process/tree.js'
import { Guard, type GuardEvents } from './run/guard.js'
import type { Plan } from './run/plan.js'
import { ACTING, decodeOrders, SENTINEL_DONE, SENTINEL_PIPE, type WatchdogOrders } from './watchdog-orders.js'

/** How long to wait for stderr to drain before exiting. */
const FLUSH_MS = 500
/** Delay before a final scan. A command that was being spawned when holdfast died briefly has no cookie. */
const LAST_LOOK_MS = 50
const STDOUT = 1
/** A smaller change of the deadline is a resend of the same orders, not a renewal. */
const RENEWED_MS = 10
const { clock, host } = systemEnvironment()

/** The state of the lease as last reported by holdfast. */
class ToldLease {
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

leaveStderrAlone()
const lease = new ToldLease()
let orders: WatchdogOrders | null = null
let guard: Guard | null = null
let tree: Tree | null = null
let isActing = false
let isAlone = false
let isLastLook = false

function told(line: string): void {
  answer('')
  if (isActing) return
  const before = orders
  orders = decodeOrders(line)
  const { deadline, killAt, plan } = orders
  const end = killAt === null ? deadline : killAt + plan.marginMs
  lease.deadline = clock.now() + end - host.now()
  if (guard && before?.killAt === killAt && before.root.pid === orders.root.pid) {
    guard.look()
    // Record the current processes, so that they can still be found if they later detach from the command.
    if (!isActing && deadline > before.deadline + RENEWED_MS) tree?.members()
    return
  }
  guard?.stop()
  if (before?.root.pid !== orders.root.pid) tree = new Tree(orders.root)
  watch(orders, events(orders))
}

function watch(to: WatchdogOrders, events: GuardEvents): void {
  tree ??= new Tree(to.root)
  guard = new Guard(lease, clock, laterPlan(to), tree, events, { waitsForCommand: false })
  void guard.allDead.then(over)
}

/**
 * Delays the plan so that holdfast acts first: TERM, which must not be sent twice, by a quarter of the margin and KILL
 * by an eighth. If holdfast is already terminating the command, there is no TERM and KILL is delayed by half the
 * margin.
 */
function laterPlan({ plan, killAt }: WatchdogOrders): Plan {
  if (killAt !== null) return { ...plan, marginMs: plan.marginMs / 2, graceMs: 0 }
  return { ...plan, marginMs: (plan.marginMs * 7) / 8, graceMs: Math.max(plan.graceMs - plan.marginMs / 8, 0) }
}

const events = ({ key, holdfast, killAt }: WatchdogOrders): GuardEvents => ({
  deadlineMoved: () => {},
  terminating: (killInMs) => {
    act()
    say(
      `holdfast (pid ${holdfast}) is not responding and the lease on ${JSON.stringify(key)} is about to expire; ` +
        `sent SIGTERM to the command, SIGKILL follows in ${formatDuration(killInMs)}`,
    )
  },
  killing: () => {
    const isNews = isAlone || (!isActing && killAt === null)
    act()
    const why = isAlone ? 'exited unexpectedly' : 'is not responding'
    if (isNews)
      say(
        `holdfast (pid ${holdfast}) ${why}; ` +
          `sent SIGKILL to its command, which must not run without the lease on ${JSON.stringify(key)}`,
      )
  },
})

const SILENT: GuardEvents = { deadlineMoved: () => {}, terminating: () => {}, killing: () => {} }

/** Notifies holdfast before any signal is sent, so that it does not mistake the termination for a normal exit. */
function act(): void {
  isActing = true
  answer(ACTING)
}

async function over(seen: readonly ProcessInfo[]): Promise<void> {
  if (isAlone && orders && !isLastLook) {
    isLastLook = true
    await sleep(clock, LAST_LOOK_MS, { keepAlive: true })
    return watch(orders, SILENT)
  }
  sayNotEnded(seen)
  if (isAlone && orders && orders.root.cgroup !== null) removeGroup(orders.root.cgroup)
  tryWrite(SENTINEL_PIPE, SENTINEL_DONE)
  await flushed(FLUSH_MS)
  process.exit(0)
}

function abandoned(): void {
  isAlone = true
  lease.abandon()
  if (!guard) process.exit(0)
}

const answer = (word: string): void => tryWrite(STDOUT, `${word}\n`)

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
  const stdin = new Socket({ fd: 0 })
  stdin.setEncoding('utf8').on('data', (piece: string) => {
    const lines = (text + piece).split('\n')
    text = lines.pop() ?? ''
    for (const each of lines) told(each)
  })
  stdin.on('error', abandoned).on('close', abandoned).on('end', abandoned)
} else {
  told(line)
  abandoned()
}
