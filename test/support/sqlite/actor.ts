/**
 * A child process that runs store operations received on stdin, so that tests can kill it, stop it or put it in another
 * namespace. `actors.ts` is the parent's side.
 */
import { existsSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { StoreError } from '../../../src/errors.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import type { Claim, ClaimRef, HeldRef, Key, Watch } from '../../../src/store.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { decode, encode } from './codec.js'

const [path = ''] = process.argv.slice(2)
const environment = systemEnvironment()
const store = sqliteStore({ path })
const call = () => ({ signal: new AbortController().signal })
const sleep = (ms: number) => new Promise<void>((resolve) => environment.clock.timer(ms, resolve, { keepAlive: true }))
const reply = (line: unknown) => process.stdout.write(`${encode(line)}\n`)

/** Replaces the placeholder `pids: []` with this process's PID. */
const withOwnPid = (claim: Claim): Claim =>
  claim.life !== 'outlives-process' && claim.life.pids.length === 0
    ? { ...claim, life: { pids: [process.pid] } }
    : claim

/** Retries until the key is granted: on each notification if `hints` is set, otherwise every millisecond. */
async function obtain(claim: Claim, hints: boolean) {
  let wake = () => {}
  let watch: Watch | undefined
  for (;;) {
    const sentAt = environment.host.now()
    const outcome = await store.acquire(withOwnPid(claim), call())
    if (outcome.kind === 'granted') {
      watch?.close()
      return { fence: outcome.fence, sentAt, at: environment.host.now() }
    }
    if (!hints) {
      await sleep(1)
      continue
    }
    const hinted = new Promise<void>((resolve) => {
      wake = resolve
    })
    watch ??= await store.watch?.(claim, () => wake(), call())
    const retryAfterMs = outcome.kind === 'held' ? (outcome.retryAfterMs ?? 1_000) : 1_000
    await Promise.race([hinted, sleep(Math.min(retryAfterMs + 1, 1_000))])
  }
}

/** Acquires and releases repeatedly. Returns each hold's interval on the host clock, and its fencing token. */
async function cycles(claim: Claim, count: number, holdMs: number) {
  const holds: { from: number; to: number; fence: bigint }[] = []
  for (let i = 0; i < count; i++) {
    const mine = { ...claim, owner: `${claim.owner} ${i}` }
    const { fence, at } = await obtain(mine, false)
    if (holdMs > 0) await sleep(holdMs)
    const to = environment.host.now()
    await store.release(mine, call())
    holds.push({ from: at, to, fence })
  }
  return holds
}

const operations: Record<string, (...args: never[]) => unknown> = {
  about: () => ({
    pid: process.pid,
    identity: environment.host.identity,
    now: environment.host.now(),
    wall: environment.clock.wall(),
  }),
  acquire: (claim: Claim) => store.acquire(withOwnPid(claim), call()),
  renew: (held: HeldRef) => store.renew(held, call()),
  release: (ref: ClaimRef, keepMs: number) => store.release(ref, { ...call(), keepMs }),
  revoke: (key: Key, force: boolean) => store.revoke?.(key, { force }, call()),
  inspect: (key: Key) => store.inspect(key, call()),
  probe: () => store.probe(call()),
  obtain,
  cycles,
  /** Whether this process can see `pid` in /proc. */
  sees: (pid: number) => existsSync(`/proc/${pid}/stat`),
  close: () => store.close(),
}

createInterface({ input: process.stdin })
  .on('line', async (line) => {
    const [id, name, ...args] = decode(line) as [number, string, ...never[]]
    try {
      reply([id, 'ok', await operations[name]?.(...args)])
    } catch (error) {
      const { name, message } = error as Error
      reply([id, 'error', { name, message, effect: error instanceof StoreError ? error.effect : undefined }])
    }
  })
  .on('close', () => process.exit(0))
reply([0, 'ok', 'ready'])
