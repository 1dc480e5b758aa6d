/** Scenarios for one `cron --file` that supervises many commands at once. */
import assert from 'node:assert/strict'
import { connect } from '../../../src/connect/index.js'
import { alive, type CliFixture, eventually } from './fixture.js'
import { crontabDueNow } from './jobs.js'
import { killHelper, listHelpers, waitForHelper } from './run-losses.js'

const LIMIT_MS = 120_000
const REPORT = 'echo pid $$; echo up $HOLDFAST_KEY $$'
/** Two processes that ignore TERM. Only its environment ties the second to the command. */
export const STUBBORN = `trap '' TERM; (setsid sh -c '${REPORT}; exec sleep 300' &); ${REPORT}; exec sleep 300`

let nextKey = 0

export const pidsOf = (replica, key = '\\S+'): number[] =>
  [...replica.stdout().matchAll(new RegExp(`^up ${key} (\\d+)\n`, 'gm'))].map(([, pid]) => Number(pid))

/** Starts `count` jobs that are due together, and waits until all run. By default they never end. */
export async function startMany(cli: CliFixture, store: string, count: number, flags = [], seconds?: number) {
  const keys = Array.from({ length: count }, () => `job-${nextKey++}`)
  const script = seconds === undefined ? STUBBORN : `${REPORT}; exec sleep ${seconds}`
  const env = { HOLDFAST_STORE: store }
  await crontabDueNow(cli, Object.fromEntries(keys.map((key) => [key, script])), '', env)
  const replica = cli.start(['cron', '--file=tab', ...flags], { env })
  const processes = seconds === undefined ? 2 * count : count
  await eventually('all commands run', () => pidsOf(replica).length === processes, LIMIT_MS, 100)
  return { replica, keys }
}

export async function assertAllSucceed(cli: CliFixture, store: string, count: number, seconds: number) {
  const { replica } = await startMany(cli, store, count, [], seconds)
  const ends = () => replica.stderr().match(/(?:succeeded|lost its lease|exit code \d+) after/g) ?? []
  await eventually('all runs have ended', () => ends().length === count, LIMIT_MS, 100)
  assert.deepEqual([...new Set(ends())], ['succeeded after'])
  await eventually('the helpers have exited', () => listHelpers(replica.pid).length === 0)
}

export const FAULTS = {
  'holdfast is killed': (pid: number) => process.kill(pid, 'SIGKILL'),
  'holdfast is stopped': (pid: number) => process.kill(pid, 'SIGSTOP'),
  'holdfast and the watchdog are killed': async (pid: number) => {
    const both = [pid, await waitForHelper(pid, 'watchdog')]
    for (const signal of ['SIGSTOP', 'SIGKILL']) for (const each of both) process.kill(each, signal)
  },
}

/** Replaces both helpers and loses one lease, which the other commands must survive, and then injects the fault. */
export async function assertExclusion(cli: CliFixture, store: string, count: number, fault: string, flags = []) {
  const { replica, keys } = await startMany(cli, store, count, flags)
  await eventually('there are two helpers', () => listHelpers(replica.pid).length === 2)
  await using leases = await connect(store, { onWarning() {} })
  await killHelper(replica.pid, 'backup')
  await killHelper(replica.pid, 'watchdog')
  await leases.revoke(keys[1])
  await replica.waitForOutput(/lost its lease/)
  const dead = pidsOf(replica).filter((pid) => !alive(pid))
  assert.deepEqual(dead, pidsOf(replica, keys[1]))
  await FAULTS[fault](replica.pid)
  const survivorsOf = async (key: string) => {
    const pids = pidsOf(replica, key)
    await using _lease = await leases.acquire(key, { waitMs: LIMIT_MS })
    return pids.filter(alive)
  }
  assert.deepEqual((await Promise.all(keys.map(survivorsOf))).flat(), [])
}
