/** Conflicts and service errors in the guards, with in-memory clients. Pauses are recorded, not waited for. */
import assert from 'node:assert/strict'
import { afterEach, beforeEach, mock, test } from 'node:test'
import { mysqlGuard, objectGuard } from '../../../src/fencing/index.js'
import { pooledGuard } from '../../../src/fencing/sql/pooled.js'
import { StaleFenceError, systemEnvironment } from '../../../src/index.js'
import { ADAPTERS, Bucket, type Hook, s3Error, serviceError } from '../../support/fencing/buckets.js'

const lease = (fence: bigint) => ({ key: 'job', fence })

let pauses: number[] = []
let requests = 0
beforeEach(() => {
  pauses = []
  requests = 0
  mock.method(systemEnvironment().clock, 'timer', (ms: number, callback: () => void) => {
    pauses.push(ms)
    queueMicrotask(callback)
    return { cancel() {} }
  })
})
afterEach(() => mock.restoreAll())

function assertBackedOff(): void {
  const totalMs = pauses.reduce((sum, ms) => sum + ms, 0)
  assert.equal(pauses.length, 28)
  assert.ok(totalMs > 20_000 && totalMs < 45_000, `paused for ${totalMs} ms`)
}

type Service = keyof typeof ADAPTERS

/** `guard` goes through the adapter and the hook; `other` uses the same bucket directly. */
function setUp(service: Service, hook: Hook = () => {}) {
  const bucket = new Bucket()
  const objects = ADAPTERS[service](bucket, (request, name) => {
    assert.ok(++requests < 2_000, 'unbounded retries')
    return hook(request, name)
  })
  return { guard: objectGuard(objects, 'report'), other: objectGuard(bucket, 'report') }
}

function failing(kind: Parameters<Hook>[0], error: Error, times = Number.POSITIVE_INFINITY): Hook {
  let count = 0
  return (request) => {
    if (request === kind && count++ < times) throw error
  }
}

for (const service of ['gcs', 'azure', 's3'] as const) {
  test(`${service}: read() backs off and rejects if a write precedes every request`, async () => {
    const { guard, other } = setUp(service, (): unknown => other.write(lease(1n), 'new'))
    await assert.rejects(guard.read(), /could not read "report".* 30 attempts/)
    assertBackedOff()
  })

  test(`${service}: of concurrent writes, the highest fence wins`, async () => {
    const { guard } = setUp(service)
    const writes = [1n, 3n, 3n, 2n, 3n].map((fence) =>
      guard.write(lease(fence), `${fence}`).catch((error) => assert.ok(fence < 3n && error instanceof StaleFenceError)),
    )
    await Promise.all(writes)
    assert.equal(String(await guard.read()), '3')
  })
}

for (const [service, request, error] of [
  ['azure', 'put', serviceError({ statusCode: 412, code: 'LeaseIdMissing' })],
  ['azure', 'put', serviceError({ statusCode: 409, details: { errorCode: 'BlobImmutableDueToPolicy' } })],
  ['azure', 'get', serviceError({ statusCode: 404, code: 'ContainerNotFound' })],
  ['s3', 'get', s3Error(404, 'NoSuchBucket')],
  ['gcs', 'metadata', serviceError({ code: 404, message: 'The specified bucket does not exist.' })],
] as const) {
  test(`${service}: ${JSON.stringify(error)} rejects without a retry`, async () => {
    const { guard } = setUp(service, failing(request, error, 1))
    await assert.rejects(request === 'put' ? guard.write(lease(1n), 'x') : guard.read(), error)
  })
}

for (const [service, error, expected] of [
  ['azure', serviceError({ statusCode: 412 }), /30 attempts/],
  ['s3', s3Error(409, 'ConditionalRequestConflict'), /service error/],
  ['gcs', serviceError({ code: 429 }), /service error/],
] as const) {
  for (const method of ['advance', 'write'] as const) {
    test(`${service}: ${method}() retries ${JSON.stringify(error)} with backoff, up to a limit`, async () => {
      await assert.rejects(setUp(service, failing('put', error)).guard[method](lease(2n), 'x'), expected)
      assertBackedOff()
      const { guard, other } = setUp(service, failing('put', error, 5))
      await guard[method](lease(2n), 'x')
      await assert.rejects(other.advance(lease(1n)), StaleFenceError)
    })
  }
}

test('azure: a download that cannot resume because the blob was replaced starts again', async () => {
  const { guard, other } = setUp('azure', failing('get', serviceError({ statusCode: 412, code: 'ConditionNotMet' }), 1))
  await other.write(lease(1n), 'content')
  assert.equal(String(await guard.read()), 'content')
})

test('s3: access denied names s3:ListBucket', async () => {
  const { guard } = setUp('s3', failing('get', s3Error(403, 'AccessDenied')))
  await assert.rejects(guard.write(lease(1n), 'x'), { name: 'AccessDenied', message: /s3:ListBucket/ })
})

test("a new holder's write updates the pointer once, and a stale holder uploads nothing", async () => {
  const written: string[] = []
  const { guard } = setUp('gcs', (request, name) => request === 'put' && written.push(name))
  await guard.write(lease(2n), 'x')
  await assert.rejects(guard.write(lease(1n), 'x'), StaleFenceError)
  assert.match(written.join(' '), /^report\.2\.\d+ report$/)
})

test('a delayed upload is not mistaken for an accepted write of the same holder', async () => {
  const { guard, other } = setUp('s3', async (request, name): Promise<void> => {
    if (request !== 'put' || !/^report\.1\.\d+$/.test(name)) return
    await other.write(lease(1n), 'accepted')
    await other.write(lease(2n), 'successor')
  })
  await assert.rejects(guard.write(lease(1n), 'delayed'), StaleFenceError)
  assert.equal(String(await other.read()), 'successor')
})

test('an SQL guard backs off between deadlocks, and gives up after 30', async () => {
  const begin = mock.fn(() => Promise.reject(Object.assign(new Error('deadlock'), { errno: 1213 })))
  const session = {
    client: null,
    broken: new Promise<never>(() => {}),
    begin,
    async run() {},
    async commit() {},
    async rollBack() {},
    isReadOnly: () => false,
    end() {},
  }
  const guard = pooledGuard({ dialect: 'mysql', pool: {}, schema: undefined, connect: async () => session }, 'test', {})
  await assert.rejects(guard.advance(lease(1n)), /deadlock/)
  assert.deepEqual([begin.mock.callCount(), pauses.length], [30, 28])
})

test("a mocked MySQL pool gets its connection back after failed work, and the work's error is kept", async () => {
  const reply = async () => [[{ fence: '1', scope: '' }]]
  const connection = { query: reply, execute: reply, release: mock.fn(), on() {}, off() {} }
  const guard = mysqlGuard({ getConnection: async () => connection })
  await assert.rejects(
    guard.write(lease(1n), () => Promise.reject(new Error('mine'))),
    /mine/,
  )
  assert.equal(connection.release.mock.callCount(), 1)
})
