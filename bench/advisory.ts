/**
 * Compares holdfast with advisory locks that a service takes itself. It takes about five minutes, and needs Linux and
 * PgBouncer. All services share one server with durable commits. They run in the benchmark's own process, except for
 * the holders that it kills or pauses. A request locks an account, reads it, calls another service and writes it. The
 * result has these rows:
 *
 * - "holdfast" is the table on the service's pool, with `postgresGuard()` and the default TTL of 10 s.
 * - "By URL" opens the table with `connect()`, as the README does. holdfast then has its own connections.
 * - "Transaction lock" is `pg_advisory_xact_lock`, and "session lock" is `pg_advisory_lock`.
 * - "Timeouts" adds a `lock_timeout` of 1 s, after which the request tries again. It also sets
 *   `idle_in_transaction_session_timeout` or `idle_session_timeout` to 10 s.
 * - "Polling" calls `pg_try_advisory_xact_lock` about every 50 ms, and returns the connection in between.
 * - "Second pool" gives the requests that take a lock ten further connections.
 *
 * An advisory lock sends `BEGIN`, its settings and the lock in one message, works on the lock's connection, and aborts
 * its work when that connection reports an error. holdfast tells its holder through `lease.signal`.
 *
 * A "wait" is the time of an unrelated query, either while 40 requests want one key or while ten keys are held for slow
 * calls. "Overlap" is the time in which both the former and the next holder work. PgBouncer runs in transaction mode.
 *
 * The pools are open before each measurement of load, and the run fails if a deposit is lost under that load. Each
 * uncontended lock has a new key. Through PgBouncer, two services send ten requests for one key, and count as stuck
 * after five seconds.
 *
 * A fault strikes during the call to the other service, while a second service is waiting for the key. The trials
 * spread that moment over the time between two renewals, and the faults of one trial run side by side. A proxy drops
 * the traffic, and its host still acknowledges packets, so the benchmark does not show what TCP keepalives would
 * detect.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { formatNumber, table } from '../scripts/results/table.js'
import { pgbouncer } from '../test/support/servers/pgbouncer.js'
import { type PostgresServer, postgresServer } from '../test/support/servers/postgres.js'
import {
  AccountService,
  CREATE_ACCOUNTS,
  LOCK_NAMES,
  LOCK_TIMEOUT_MS,
  type LockName,
  newAccount,
  POLL_MS,
  POOL_SIZE,
  TTL_MS,
} from './contestants/account-service.js'
import { type Cut, cutHolder, FAULT_MS, STOP_MS, signalHolder, WORK_MS } from './faults/accounts.js'
import { medianOf } from './support/median.js'
import { quickOrRounds } from './support/quick-or-rounds.js'

export const summary =
  'one service on the PostgreSQL table and on advisory locks, under load and faults: [--quick] [TRIALS]'

const BUSY = { requests: 40, callMs: 25 }
const SLOW_CALL_MS = 2_000
/** When the unrelated request arrives. */
const ARRIVAL_MS = 200
const POOLER = { requests: 10, callMs: 20, limitMs: 5_000 }
const UNCONTENDED = { warmUp: 50, samples: 100 }

/** The results of every trial, each in the order of `LOCK_NAMES`. */
type Trials<T> = readonly (readonly T[])[]
type Column = (lock: number) => string

const column =
  <T>(trials: Trials<T>, format: (values: T[]) => string): Column =>
  (lock) =>
    format(trials.map((trial) => trial[lock]))
const formatMs = (ms: number): string =>
  ms === Infinity ? `over ${formatNumber(FAULT_MS)}` : ms === 0 ? '0' : formatNumber(ms)

const times = <T>(trials: Trials<T>, of: (value: T) => number): Column =>
  column(trials, (all) => {
    const values = all.map(of)
    const [median, min, max] = [medianOf(values).median, Math.min(...values), Math.max(...values)].map(formatMs)
    return min === max ? median : `${median} (${min} to ${max})`
  })

/** Gives the number of trials with each outcome, unless they all agree. */
const outcomes = <T>(trials: Trials<T>, of: (value: T) => string): Column =>
  column(trials, (all) => {
    const kinds = [...new Set(all.map(of))].sort()
    const counted = kinds.map((kind) => `${kind} (${all.filter((each) => of(each) === kind).length})`)
    return kinds.length === 1 ? kinds[0] : counted.join('; ')
  })

function print(title: string, columns: Record<string, Column>, names: readonly string[] = LOCK_NAMES): void {
  const rows = names.map((name, lock) => [name, ...Object.values(columns).map((cell) => cell(lock))])
  console.log(`\n${table([title, ...Object.keys(columns)], rows)}`)
}

async function repeat<T>(count: number, step: (index: number) => Promise<T>): Promise<T[]> {
  const results: T[] = []
  for (let index = 0; index < count; index++) results.push(await step(index))
  return results
}

const together = <T>(measure: (name: LockName, lock: number) => Promise<T>): Promise<T[]> =>
  Promise.all(LOCK_NAMES.map(measure))

async function timed(operation: () => Promise<unknown>): Promise<number> {
  const began = performance.now()
  await operation()
  return performance.now() - began
}

export async function run(args: readonly string[]): Promise<void> {
  const { rounds } = quickOrRounds(args)
  const server = await postgresServer(['max_connections=300'])
  try {
    await server.sql(CREATE_ACCOUNTS)
    console.log(`PostgreSQL ${await server.sql('show server_version')}, with durable commits, over loopback.`)
    console.log(
      `Times are in ms: the median of ${rounds} trials, and their range. A pool has ${POOL_SIZE} connections.`,
    )
    console.log(`The TTL and the idle timeouts are ${TTL_MS} ms, and lock_timeout is ${LOCK_TIMEOUT_MS} ms.`)
    console.log(`A request that does not get its advisory lock tries again after about ${POLL_MS} ms.`)
    console.log(`The other service takes ${BUSY.callMs} ms for the busy key, and ${SLOW_CALL_MS} ms in a slow call.`)
    console.log(`After a cut, the work goes on for ${WORK_MS} ms, or for ${STOP_MS} ms from when the holder is told.`)
    await reportLoad(server, rounds)
    await reportFaults(server, rounds)
  } finally {
    await server.end()
  }
}

async function reportLoad(server: PostgresServer, rounds: number): Promise<void> {
  const services = LOCK_NAMES.map((name) => new AccountService(name, server.port))
  services.push(await AccountService.withUrl(server.port))
  /** Measures one service at a time, starting with another in each trial. */
  const inTurn = <T>(measure: (service: AccountService) => Promise<T>) =>
    repeat(rounds, async (trial) => {
      const results: T[] = []
      for (const i of services.keys()) {
        const lock = (trial + i) % services.length
        await services[lock].warmUp()
        results[lock] = await measure(services[lock])
      }
      return results
    })
  const busy = await inTurn((service) => underLoad(service, Array(BUSY.requests).fill(newAccount()), BUSY.callMs))
  const alone = await inTurn(uncontended)
  const slow = await repeat(rounds, async () => {
    for (const service of services) await service.warmUp()
    return together(async (_, lock) => {
      // The services share only the time in which they wait.
      await sleep(lock * 1.5 * ARRIVAL_MS)
      return underLoad(services[lock], Array.from({ length: POOL_SIZE }, newAccount), SLOW_CALL_MS)
    })
  })
  await Promise.all(services.map((service) => service.close()))
  const durations = {
    'Uncontended lock': times(alone, (each) => each.lockMs),
    'With a read and a write': times(alone, (each) => each.requestMs),
    [`${BUSY.requests} requests for one key`]: times(busy, (each) => each.totalMs),
  }
  print('Time, ms', durations, [...LOCK_NAMES, 'holdfast by URL, with the guard'])
  const pooled = await repeat(rounds, () => together((name) => throughPooler(name, server)))
  print('Sharing connections', {
    'Wait beside a busy key, ms': times(busy, (each) => each.unrelatedMs),
    'Wait beside slow calls, ms': times(slow, (each) => each.unrelatedMs),
    'Through PgBouncer': outcomes(pooled, String),
  })
}

async function underLoad(service: AccountService, ids: readonly number[], callMs: number) {
  const [totalMs, unrelatedMs] = await Promise.all([
    timed(() => Promise.all(ids.map((id) => service.deposit(id, () => sleep(callMs))))),
    sleep(ARRIVAL_MS).then(() => timed(() => service.balance(0))),
  ])
  for (const id of new Set(ids))
    if ((await service.balance(id)) !== ids.filter((each) => each === id).length) throw new Error('a deposit was lost')
  return { totalMs, unrelatedMs }
}

async function uncontended(service: AccountService) {
  const { warmUp, samples } = UNCONTENDED
  const typical = async (operation: () => Promise<void>) =>
    medianOf((await repeat(warmUp + samples, () => timed(operation))).slice(warmUp)).median
  return {
    lockMs: await typical(() => service.locks.run(newAccount(), async () => {})),
    requestMs: await typical(() => service.deposit(newAccount())),
  }
}

/** Two services want one account through PgBouncer in transaction mode. */
async function throughPooler(name: LockName, server: PostgresServer): Promise<string> {
  const pooler = await pgbouncer(server, 'transaction', 2 * POOL_SIZE)
  const services = [new AccountService(name, pooler.port), new AccountService(name, pooler.port)]
  const id = newAccount()
  let [holders, mostHolders] = [0, 0]
  const call = async () => {
    mostHolders = Math.max(mostHolders, ++holders)
    await sleep(POOLER.callMs)
    holders--
  }
  try {
    for (const service of services) await service.deposit(newAccount())
    const requests = Array.from({ length: POOLER.requests }, (_, i) =>
      sleep((i * POOLER.callMs) / 2).then(() => services[i % 2].deposit(id, call)),
    )
    const isDone = await Promise.race([Promise.all(requests), sleep(POOLER.limitMs, false)])
    if (mostHolders > 1) return 'two holders'
    if (!isDone) return 'stuck'
    return (await services[0].balance(id)) === POOLER.requests ? 'works' : 'lost writes'
  } finally {
    await pooler.end()
    await Promise.all(services.map((service) => service.close()))
  }
}

function describeCut({ isCompleted, isTakenOver, isTold }: Cut): string {
  if (isCompleted) return 'keeps the lock'
  return `${isTakenOver ? 'replaced' : 'blocks the key'}, ${isTold ? 'told' : 'not told'}`
}

async function reportFaults({ port }: PostgresServer, rounds: number): Promise<void> {
  const trials = await repeat(rounds, async (trial) => {
    console.error(`faults: trial ${trial + 1} of ${rounds}`)
    // The trials are spread over the time between two renewals.
    const afterMs = ((trial + 0.5) / rounds) * (TTL_MS / 3)
    // The faults that are timed in milliseconds come last, when nothing else is starting.
    const [paused, silent, killed, closed] = await Promise.all([
      signalHolder(port, 'SIGSTOP', afterMs),
      together((name) => cutHolder(name, port, 'silent', afterMs)),
      sleep(1_000).then(() => signalHolder(port, 'SIGKILL', afterMs)),
      together((name) => cutHolder(name, port, 'closed', afterMs + 3_000)),
    ])
    return { killed, paused, closed, silent }
  })
  const of = <K extends keyof (typeof trials)[number]>(fault: K) => trials.map((trial) => trial[fault])
  print('Time to the next holder, ms', {
    'After `kill -9`': times(of('killed'), Number),
    'After a pause': times(of('paused'), Number),
  })
  for (const [title, cuts] of [
    ['Connection closed', of('closed')],
    ['Traffic dropped', of('silent')],
  ] as const)
    print(title, {
      Holder: outcomes(cuts, describeCut),
      'Overlap until told, ms': times(cuts, (each) => each.unawareMs),
      'Overlap in all, ms': times(cuts, (each) => each.overlapMs),
    })
}
