import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { parseStat } from '../../../src/runtime/process-stat.js'
import {
  areAllDead,
  decodeLife,
  encodeLife,
  type ProcessView,
  type RecordedLife,
} from '../../../src/stores/sqlite/liveness.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { LINUX_ONLY } from '../../support/host/platform.js'
import { claim, withSandbox } from '../../support/sqlite/actors.js'
import { until } from '../../support/waiting/until.js'

const call = () => ({ signal: new AbortController().signal })
const statOf = (pid: number) => parseStat(readFileSync(`/proc/${pid}/stat`, 'utf8'))
const here = { host: 'boot 1', pidNamespace: 'pid:[1]' }
const life = (...pids: number[]): RecordedLife => ({ ...here, processes: pids.map((pid) => ({ pid, started: '100' })) })
const running: ProcessView = { started: '100', state: 'S', threads: 8 }

test('I14: a holder is dead only if all of its processes are certainly dead', () => {
  const cases: [string, ProcessView, boolean][] = [
    ['no such process', 'gone', true],
    ['hidden by hidepid, or another user', 'hidden', false],
    ['running', running, false],
    ['stopped', { ...running, state: 'T' }, false],
    ['a reused PID', { ...running, started: '101' }, true],
    ['a zombie', { ...running, state: 'Z', threads: 1 }, true],
    ['a finished leader whose threads still run', { ...running, state: 'Z', threads: 3 }, false],
  ]
  for (const [what, view, ended] of cases) {
    assert.equal(
      areAllDead(life(7), here, () => view),
      ended,
      what,
    )
    assert.equal(
      areAllDead(life(7, 8), here, (pid) => (pid === 7 ? view : running)),
      false,
      `${what}, but another lives`,
    )
    assert.equal(
      areAllDead(life(7, 8), here, (pid) => (pid === 7 ? view : 'gone')),
      ended,
      `${what}, and another is gone`,
    )
  }
})

test('I14: death is not inferred across boots, time namespaces or PID namespaces, or without a record', () => {
  const gone = () => 'gone' as const
  assert.equal(areAllDead(life(7), here, gone), true, 'the control')
  assert.equal(areAllDead(life(7), { ...here, host: 'boot 2' }, gone), false)
  assert.equal(areAllDead(life(7), { ...here, pidNamespace: 'pid:[2]' }, gone), false)
  assert.equal(areAllDead(life(7), null, gone), false)
  assert.equal(areAllDead(null, here, gone), false)
  assert.equal(areAllDead(life(), here, gone), false, 'no process at all')
})

test('process records round-trip, and a malformed record never counts as dead', () => {
  assert.deepEqual(decodeLife(encodeLife(life(7, 8))), life(7, 8))
  for (const text of [
    '',
    '{}',
    '[]',
    '[1,2]',
    '["h","n",[0,"1"]]',
    '["h","n",[-1,"1"]]',
    '["h","n",["7","1"]]',
    '["h","n",7]',
    'null',
  ]) {
    assert.equal(
      areAllDead(decodeLife(text), { host: 'h', pidNamespace: 'n' }, () => 'gone'),
      false,
      text,
    )
  }
  const line = `7 (a (name) of :- 1 Z 2) S ${Array.from({ length: 30 }, (_, i) => i + 4).join(' ')}`
  const { name, state, parent, threads, started } = parseStat(line) ?? {}
  assert.deepEqual([name, state, parent, threads, started], ['a (name) of :- 1 Z 2', 'S', 4, 20, '22'])
  assert.equal(parseStat(''), null)
})

test('death does not free a lease with outlives-process, a lock delay or a minimum hold time', LINUX_ONLY, async () => {
  await withSandbox(async (_, actor) => {
    const holder = await actor()
    const variants = [{ life: 'outlives-process' as const }, { lockDelayMs: 1 }, { minHoldMs: 1 }]
    for (const [i, overrides] of variants.entries())
      await holder.acquire(claim({ name: `k${i}`, ttlMs: 60_000, ...overrides }))
    await holder.acquire(claim({ name: 'control', ttlMs: 60_000 }))
    await holder.kill()
    const contender = await actor()
    assert.equal((await contender.acquire(claim({ name: 'control' }))).kind, 'granted')
    for (const i of variants.keys()) assert.equal((await contender.acquire(claim({ name: `k${i}` }))).kind, 'held')
  })
})

test(
  'a renewal can change the recorded processes, and an unidentifiable one disables early takeover',
  LINUX_ONLY,
  async () => {
    await withSandbox(async (directory, actor) => {
      const [first, second] = [await actor(), await actor()]
      const store = sqliteStore({ path: `${directory}/leases.db` })
      const pidOf = ({ process }: typeof first) => process.pid ?? 0
      const taken = claim({ ttlMs: 60_000, life: { pids: [pidOf(first)] } })
      const grant = await store.acquire(taken, call())
      assert.ok(grant.kind === 'granted')
      const held = { ...taken, fence: grant.fence }
      await store.renew({ ...held, life: { pids: [pidOf(second)] } }, call())
      // A renewal without `life` keeps the recorded processes.
      await store.renew(
        { key: held.key, owner: held.owner, ttlMs: 60_000, lockDelayMs: 0, fence: held.fence, fenceFloor: 0n },
        call(),
      )
      await first.kill()
      assert.equal((await store.acquire(claim(), call())).kind, 'held', 'the lease is tied to the second process')
      await second.kill()
      assert.equal((await store.acquire(claim(), call())).kind, 'granted')

      const third = await actor()
      const other = claim({ name: 'other', ttlMs: 60_000, life: { pids: [pidOf(third)] } })
      const granted = await store.acquire(other, call())
      assert.ok(granted.kind === 'granted')
      const dead = { pids: [pidOf(third), pidOf(second)] }
      await store.renew({ ...other, fence: granted.fence, life: dead }, call())
      await third.kill()
      assert.equal((await store.acquire(claim({ name: 'other' }), call())).kind, 'held', 'only expiry frees it')
      await store.close()
    })
  },
)

test(
  'I14: all recorded processes must be dead; a stopped process is alive and a zombie is dead',
  LINUX_ONLY,
  async () => {
    await withSandbox(async (directory, actor) => {
      const [one, two] = [await actor(), await actor()]
      const pids = [one.process.pid ?? 0, two.process.pid ?? 0]
      const store = sqliteStore({ path: `${directory}/leases.db` })
      await store.acquire(claim({ ttlMs: 60_000, life: { pids } }), call())
      await one.kill()
      assert.equal((await store.acquire(claim(), call())).kind, 'held')
      await two.kill('SIGSTOP')
      assert.equal((await store.acquire(claim(), call())).kind, 'held')
      await two.kill()
      assert.equal((await store.acquire(claim({ name: 'k' }), call())).kind, 'granted')
      // A shell that does not reap: its child stays behind as a zombie.
      const { spawn } = await import('node:child_process')
      const shell = spawn('sh', ['-c', 'sleep 600 & echo $!; exec sleep 600'], { stdio: ['ignore', 'pipe', 'ignore'] })
      const pid = Number(await new Promise((resolve) => shell.stdout.once('data', resolve)))
      try {
        await store.acquire(claim({ name: 'zombie', ttlMs: 60_000, life: { pids: [pid] } }), call())
        assert.equal((await store.acquire(claim({ name: 'zombie' }), call())).kind, 'held')
        await until('the shell can no longer reap it', async () => statOf(shell.pid ?? 0)?.name === 'sleep')
        process.kill(pid, 'SIGKILL')
        await until('the process is a zombie', async () => statOf(pid)?.state === 'Z')
        assert.equal((await store.acquire(claim({ name: 'zombie' }), call())).kind, 'granted')
      } finally {
        shell.kill('SIGKILL')
        await store.close()
      }
    })
  },
)

test('a lease with an invalid or nonexistent PID is not freed early', LINUX_ONLY, async () => {
  await withSandbox(async (directory) => {
    const store = sqliteStore({ path: `${directory}/leases.db` })
    for (const pids of [[], [0], [-1], [1.5], [2 ** 30], [process.pid, 2 ** 30]]) {
      const name = pids.join()
      await store.acquire(claim({ name, ttlMs: 60_000, life: { pids } }), call())
      assert.equal((await store.acquire(claim({ name }), call())).kind, 'held', name)
    }
    await store.close()
  })
})
