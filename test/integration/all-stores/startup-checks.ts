/** What `leases.check()` must do on every store. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inspect } from 'node:util'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { type ConnectOptions, connect } from '../../../src/connect/index.js'
import { LeaseError, type Leases, type LeaseWarning } from '../../../src/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { until } from '../../support/waiting/until.js'

type Urls = string | string[]
/** Every password in these tests contains this. */
export const SECRET = 's3cret'
/** Outlasts the stalls of a busy machine. */
export const PATIENT = { ttlMs: 10_000, callTimeoutMs: 5_000 }

export async function check(urls: Urls, options: ConnectOptions = {}, timeoutMs?: number) {
  const warnings: LeaseWarning[] = []
  await using leases = await connect(urls, { ...PATIENT, onWarning: (warning) => warnings.push(warning), ...options })
  const result = await leases.check({ timeoutMs })
  // Any check that takes three seconds, as on a busy machine, says that it is still trying.
  const others = () => warnings.filter(({ code }) => code !== 'HOLDFAST_STORE_UNREACHABLE')
  const warned = (pattern: RegExp) => others().flatMap(({ code, message }) => (pattern.test(message) ? code : []))
  return { ...result, warned }
}

/** Asserts that the check rejects with this message and without a password, and returns the message. */
export async function refused(urls: Urls, message: RegExp, options: ConnectOptions = {}, timeoutMs?: number) {
  const error = await check(urls, options, timeoutMs).then(
    ({ findings }) => assert.fail(`the check passed, with ${inspect(findings)}`),
    (thrown) => thrown,
  )
  assert.ok(error instanceof LeaseError, inspect(error))
  assert.match(error.code, /^ERR_LEASE_(?:UNAVAILABLE|UNSAFE)$/)
  assert.match(error.message, message)
  assert.doesNotMatch(inspect(error, { depth: 10 }), new RegExp(SECRET))
  return error.message
}

/** Runs `work` with URLs that lead through proxies. */
export async function throughProxies(urls: Urls, work: (far: string[], proxies) => Promise<unknown>) {
  const proxies = await Promise.all([urls].flat().map((url) => tcpProxy({ port: portOf(url) })))
  const far = [urls].flat().map((url, n) => withPort(url, proxies[n].port))
  await work(far, proxies).finally(() => Promise.all(proxies.map((proxy) => proxy.close())))
}

export async function checkUnderLoad(leases: Leases): Promise<void> {
  const keys = new Set<string>()
  leases.observe(({ key }) => keys.add(key))
  let isChecked = false
  const workers = Array.from({ length: 8 }, async (_, n) => {
    let runs = 0
    while (!isChecked || runs < 2) await leases.run(`load:${n % 4}`, () => runs++)
  })
  const checking = leases.check().then(() => leases.check())
  const [{ findings, readyInMs }] = await Promise.all([checking.finally(() => (isChecked = true)), ...workers])
  assert.deepEqual([readyInMs, findings.filter(({ message }) => /no vote/.test(message))], [0, []])
  assert.deepEqual([...keys].sort(), ['load:0', 'load:1', 'load:2', 'load:3'])
}

interface Setup {
  /** Asserts that the trials have left nothing, or only what the store prunes. */
  readonly assertClean: () => Promise<unknown>
  /** The store learns its addresses from the servers, so the proxy of this URL would be bypassed. */
  readonly isDiscovered?: boolean
}

export function checksOfEveryStore(name: string, urls: Urls, { assertClean, isDiscovered }: Setup): void {
  test(`${name}: fifty replicas check at once, and leave nothing for good`, async () => {
    const results = await Promise.all(Array.from({ length: 50 }, () => check(urls)))
    // A member's trial has five seconds, which fifty of them can exceed on a busy machine.
    const isRefusal = /^(?!.*(?:timed out|was cancelled)).*no vote|no lease could be tried/
    assert.deepEqual(
      results.flatMap(({ warned }) => warned(isRefusal)),
      [],
    )
    await using leases = await connect(urls, { ...PATIENT, onWarning() {} })
    // Session locks cannot be listed. A quorum confirms a release before its slowest member has.
    if (!name.includes('session')) await until('no trial lease is held', async () => (await leases.list().next()).done)
    await assertClean()
  })

  test(`${name}: the heartbeat thread gives the same findings`, async () => {
    const [direct, thread] = [await check(urls), await check(urls, { heartbeat: 'thread' })]
    // The findings of a quorum's member come later if it has missed the first probe.
    const levels = ({ findings }) => findings.map(({ level }) => level).sort()
    assert.deepEqual(levels(thread), levels(direct))
  })
  if (name === 'sqlite' || isDiscovered) return

  test(`${name}: passes at 60 ms while the instance is busy, and the work continues`, () =>
    throughProxies(urls, async (farUrls, proxies) => {
      for (const proxy of proxies) proxy.delay(30)
      await using leases = await connect(farUrls, { ...PATIENT, onWarning() {} })
      await checkUnderLoad(leases)
    }))

  test(`${name}: names a closed port`, async () => {
    const closed = await Promise.all([urls].flat().map(async (url) => withPort(url, await freePort())))
    await refused(closed, /ECONNREFUSED.*Start the server, or correct the host and port/s)
  })

  test(`${name}: gives up on a server that stays silent`, () =>
    throughProxies(urls, async (farUrls, proxies) => {
      for (const proxy of proxies) proxy.hole()
      await refused(farUrls, /no response|did not respond|timed out/, {}, 300)
    }))
}
