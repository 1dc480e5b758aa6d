/** Errors, table checks and network faults. A front server adds what dynalite lacks. */
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { Agent, createServer } from 'node:http'
import { createConnection, createServer as createTcpServer } from 'node:net'
import { text } from 'node:stream/consumers'
import { after, type TestContext, test } from 'node:test'
import { DynamoDBClient } from '@aws-sdk/client-dynamodb'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { connect } from '../../../src/connect/index.js'
import { adapterFor, parseStoreUrl } from '../../../src/connect/store-url.js'
import { createLeases } from '../../../src/index.js'
import { keyHash } from '../../../src/stores/cas.js'
import { dynamodbStore } from '../../../src/stores/dynamodb.js'
import { deferred } from '../../../src/util/async.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { dynamodbServer } from '../../support/servers/dynamodb.js'
import { until } from '../../support/waiting/until.js'

const server = await dynamodbServer()
after(() => server.end())
const PATIENT = { ttlMs: 120_000, callTimeoutMs: 20_000 }
const call = { signal: new AbortController().signal }
const refusal = (name: string, message = 'refused') => ({ status: 400, body: { __type: `x#${name}`, message } })
const KEY = { namespace: 'n', name: 'k' }

/** `answer(operation, input)` may return a `status`, `body` and `date`. Without a body, dynalite provides it. */
async function front(t: TestContext, answer, table = server.table) {
  const http = createServer(async (request, response) => {
    const operation = String(request.headers['x-amz-target']).split('.')[1]
    const input = JSON.parse(await text(request))
    const { status = 200, body, date } = answer(operation, input) ?? {}
    const reply = body ?? (await server.request(operation, input))
    response.sendDate = date !== null
    response.writeHead(reply.__type ? Math.max(status, 400) : status, date ? { date } : {})
    response.end(typeof reply === 'string' ? reply : JSON.stringify(reply))
  })
  await once(http.listen(0, '127.0.0.1'), 'listening')
  const opened = open(t, http.address().port, table)
  // The leases are released first.
  t.after(() => http.close().closeAllConnections())
  return { ...opened, port: http.address().port }
}

function open(t: TestContext, port: number, table = server.table, config = {}) {
  const client = new DynamoDBClient({ endpoint: server.endpoint(port), ...config })
  const store = dynamodbStore(client, { table })
  const warnings: string[] = []
  const leases = createLeases(store, { ...PATIENT, namespace: t.name, onWarning: ({ code }) => warnings.push(code) })
  t.after(() => leases.close().finally(() => client.destroy()))
  return { store, leases, warnings }
}

test('a misconfiguration gives a clear error and grants nothing', async (t) => {
  await until('the table exists', () => server.createTable('other-key', 'pk').then(() => true))
  const denyWrites = (operation) => (operation === 'PutItem' ? refusal('AccessDeniedException') : {})
  for (const [{ leases }, message] of [
    [open(t, await freePort()), /ECONNREFUSED/],
    [open(t, server.port, 'missing', { region: 'eu-west-3' }), /table missing.*does not exist.*region eu-west-3/],
    [open(t, server.port, 'other-key'), /string partition key "id"/],
    [await front(t, () => refusal('UnrecognizedClientException')), /check the AWS credentials/],
    [await front(t, denyWrites), /allow dynamodb:PutItem/],
    [await front(t, () => ({ date: null })), /Date header/],
    [await front(t, () => ({ status: 404, body: '<html>' })), /HTTP 404.*check the endpoint/],
  ])
    await assert.rejects(leases.tryAcquire('k'), message)
  assert.equal(await open(t, server.port).leases.inspect('k'), null)
})

test('a refusal that cannot pass ends a wait, and one that can is outlasted', async (t) => {
  let answers = []
  const { leases } = await front(t, (operation) => (operation === 'PutItem' ? answers.shift() : {}))
  await leases.run('first', String)
  for (const [name, text, message] of [
    ['ValidationException', 'Item size has exceeded the maximum allowed size', /Item size/],
    ['ValidationException', 'Type mismatch for Index Key version Expected: N Actual: S', /an index of the table/],
    ['ValidationException', 'KMS key disabled error: DisabledException', /enable the table's KMS key/],
    ['AccessDeniedException', 'KMS key access denied error: AWSKMSException', /allow kms:Decrypt/],
  ]) {
    answers = [refusal(name, text)]
    await assert.rejects(leases.run('k', String), { message })
  }
  answers = Array(2).fill(refusal('ExpiredTokenException'))
  await assert.rejects(leases.tryRun('k', String), /renew the AWS credentials/)
  assert.equal(await leases.run('k', () => 'ran'), 'ran')
})

/** A store whose timers run only when the test advances them. */
function openVirtual(t: TestContext, port: number, config: object) {
  const client = new DynamoDBClient({ endpoint: server.endpoint(port), ...config })
  const environment = virtualEnvironment(1)
  const store = dynamodbStore(client, { table: server.table, environment })
  t.after(() => store.close().finally(() => client.destroy()))
  return { store, environment }
}

for (const maxSockets of [50, 1])
  test(`a connection that takes over a second to open is used, in a pool of ${maxSockets}`, async (t) => {
    const sockets = []
    const gate = createTcpServer((socket) => sockets.push(socket.on('error', () => {})))
    await once(gate.listen(0, '127.0.0.1'), 'listening')
    const upstream = createConnection(server.port, '127.0.0.1')
    t.after(() => {
      for (const socket of [upstream, ...sockets]) socket.destroy()
      gate.close()
    })
    const { store, environment } = openVirtual(t, gate.address().port, {
      requestHandler: { httpAgent: { maxSockets } },
    })
    const inspect = () => store.inspect(KEY, { signal: AbortSignal.timeout(10_000) })
    const result = inspect()
    await until('the first connection arrives', async () => sockets.length === 1)
    await environment.advance(1_100)
    if (maxSockets > 1) await until('the request is repeated', async () => sockets.length === 2)
    // No later connection is ever served.
    sockets[0].pipe(upstream).pipe(sockets[0])
    assert.deepEqual([await result, await inspect()], [null, null])
  })

test("throttling neither closes the client's connections nor cuts the SDK's backoff short", async (t) => {
  let isThrottling = false
  let throttled = 0
  const { port } = await front(t, () => (isThrottling && ++throttled ? refusal('ThrottlingException') : {}))
  const backoff = deferred()
  let backoffs = 0
  const token = { getRetryCount: () => 0, getRetryDelay: () => 0 }
  const retryStrategy = {
    acquireInitialRetryToken: async () => token,
    refreshRetryTokenForRetry: () => ++backoffs && backoff.promise.then(() => token),
    recordSuccess() {},
  }
  const httpAgent = new Agent({ keepAlive: true })
  const { store, environment } = openVirtual(t, port, { retryStrategy, requestHandler: { httpAgent } })
  await Promise.all([1, 2, 3].map(() => store.inspect(KEY, call)))
  const sockets = Object.values(httpAgent.freeSockets).flat()
  isThrottling = true
  const cancel = new AbortController()
  const [cancelled, result] = [store.inspect(KEY, cancel), store.inspect(KEY, call)]
  await until('both requests back off', async () => backoffs === 2)
  await environment.advance(10_000)
  cancel.abort()
  await assert.rejects(cancelled)
  assert.deepEqual(new Set(sockets.map(({ destroyed }) => destroyed)), new Set([false]))
  isThrottling = false
  backoff.resolve()
  assert.deepEqual([await result, throttled], [null, 2])
})

test('the time comes from the attempt that succeeded, and throttling is reported', async (t) => {
  const answers = [{ ...refusal('ProvisionedThroughputExceededException'), date: new Date(1e12).toUTCString() }]
  const date = new Date().toUTCString()
  const { store, warnings } = await front(t, () => answers.shift() ?? { date })
  assert.equal((await store.probe(call)).serverTimeMs, Date.parse(date))
  assert.deepEqual(warnings, ['HOLDFAST_THROTTLED'])
})

test('probe() judges replicas, Time to Live and missing permissions', async (t) => {
  let answers = {}
  const { store } = await front(t, (operation) => answers[operation])
  const problems = async (DescribeTable, AttributeName = 'deleteAfter') => {
    const TimeToLiveDescription = { TimeToLiveStatus: 'ENABLED', AttributeName }
    answers = { DescribeTable, DescribeTimeToLive: { body: { TimeToLiveDescription } } }
    const { findings } = await store.probe(call)
    return findings.flatMap(({ level, message }) => (level === 'info' ? [] : `${level}: ${message}`)).join('\n')
  }
  const Replicas = [{ RegionName: 'eu-west-1' }]
  assert.equal(await problems(undefined), '')
  assert.match(await problems(undefined, 'ttl'), /^warning: .*never deleted.*"ttl", so set ttlAttribute/)
  assert.match(await problems({ body: { Table: { Replicas } } }), /^unsafe: .*global table.*eu-west-1/)
  assert.match(await problems({ body: { Table: { Replicas, MultiRegionConsistency: 'STRONG' } } }), /^warning: /)
  assert.match(await problems(refusal('AccessDeniedException')), /^warning: .*allow dynamodb:DescribeTable/)
})

test('a legacy global table is found by probe(), and by the attribute that replication adds', async (t) => {
  const Table = { TableName: 'holdfast', StreamSpecification: { StreamViewType: 'NEW_AND_OLD_IMAGES' } }
  const answers = { DescribeTable: { body: { Table } } }
  const { store, leases, warnings } = await front(t, (operation, input) => {
    if (operation === 'DescribeGlobalTable') assert.equal(input.GlobalTableName, 'holdfast')
    if (operation === 'PutItem') input.Item['aws:rep:updateregion'] = { S: 'eu-west-1' }
    return answers[operation]
  })
  for (const [answer, expected] of [
    [{ body: { GlobalTableDescription: {} } }, /^this is a legacy global table/],
    [refusal('GlobalTableNotFoundException'), /^$/],
    [refusal('AccessDeniedException'), /^could not check .*allow dynamodb:DescribeGlobalTable/],
  ]) {
    answers.DescribeGlobalTable = answer
    const messages = (await store.probe(call)).findings.map(({ message }) => message)
    assert.match(messages.filter((message) => /legacy/.test(message)).join(), expected)
  }
  await leases.run('k', String)
  assert.deepEqual(warnings, ['HOLDFAST_UNSUPPORTED_SERVER'])
})

test('a store that keeps creating items warns unless Time to Live deletes them', async () => {
  for (const [AttributeName, expected] of [
    ['deleteAfter', []],
    [undefined, ['HOLDFAST_PRUNE_FAILED']],
  ]) {
    const TimeToLiveDescription = { TimeToLiveStatus: AttributeName ? 'ENABLED' : 'DISABLED', AttributeName }
    const send = async () => ({ nowMs: Date.now(), TimeToLiveDescription })
    const warnings: string[] = []
    const store = dynamodbStore({ send }, { table: 'stand-in' })
    const leases = createLeases(store, { ...PATIENT, onWarning: ({ code }) => warnings.push(code) })
    for (let i = 0; i < 110; i++) await (await leases.acquire(`${i}`)).release()
    await leases.close()
    assert.deepEqual(warnings, expected)
  }
})

test("a table with the application's keys and items", async (t) => {
  const TableName = 'single-table'
  // Both names are reserved words.
  const options = { table: TableName, partitionKey: 'partition', sortKey: 'range', ttlAttribute: 'ttl' }
  await until('the table exists', () => server.createTable(TableName, 'partition', 'range').then(() => true))
  const item = (partition: string, range: string) => ({ partition: { S: partition }, range: { S: range } })
  const id = `holdfast#${keyHash({ namespace: 'default', name: 'a' })}`
  const theirs = [item('USER#1', 'PROFILE'), item(id, id), item('holdfast#tenant', 'x')]
  for (const Item of theirs) await server.request('PutItem', { TableName, Item })
  const scan = async () => (await server.request('Scan', { TableName })).Items
  const before = await scan()
  const keysOf = async (leases, prefix?: string) => {
    const keys: string[] = []
    for await (const { key } of leases.list(prefix)) keys.push(key)
    return keys.join('')
  }

  await t.test('names its keys in the error, also of a listing', async (t) => {
    const { leases } = open(t, server.port, TableName)
    const advice = /partitionKey: "partition" and sortKey: "range", or partition-key=partition&sort-key=range in a URL/
    await assert.rejects(keysOf(leases), advice)
    await assert.rejects(leases.acquire('a'), advice)
    await using swapped = await connect(`${server.url(server.port, TableName)}&partition-key=range&sort-key=partition`)
    await assert.rejects(keysOf(swapped), advice)
  })

  await t.test('holds and lists leases, and neither reads nor changes the other items', async (t) => {
    const operations = new Set<string>()
    const { port } = await front(t, (operation, input) => {
      operations.add(operation)
      if (operation === 'Query') input.Limit = 1
    })
    const client = new DynamoDBClient({ endpoint: server.endpoint(port) })
    t.after(() => client.destroy())
    const warnings = []
    const settings = { ...PATIENT, onWarning: (warning) => warnings.push(warning) }
    await using leases = createLeases(dynamodbStore(client, options), settings)
    const query = '&partition-key=partition&sort-key=range&ttl-attribute=ttl'
    await using other = await connect(server.url(port, TableName) + query, settings)
    const held = await Promise.all([...'abcdefghijklmnop'].map((key) => leases.acquire(key)))
    const taken = await other.tryAcquire('a')
    const listed = [await keysOf(other), await keysOf(other, 'c')]
    await Promise.all(held.map((lease) => lease.release()))
    assert.deepEqual([taken, listed, warnings], [null, ['abcdefghijklmnop', 'c'], []])
    assert.deepEqual([...operations].sort(), ['GetItem', 'PutItem', 'Query'])
    const items = await scan()
    assert.deepEqual(
      items.filter(({ version }) => !version),
      before,
    )
    const ours = items.filter(({ version }) => version)
    assert.equal(new Set(ours.map(({ partition }) => partition.S)).size, 4)
    const { partition, ttl, ...rest } = ours.find(({ range }) => range.S === id)
    const namespace = createHash('sha256').update('default').digest('hex')
    assert.equal(partition.S, `holdfast#${namespace}#${Number.parseInt(id[9], 16) % 4}`)
    assert.deepEqual(Object.keys(rest).sort(), ['range', 'value', 'version'])
    assert.ok(Math.abs(ttl.N - Date.now() / 1_000 - 3_600) < 600, ttl.N)
  })

  await t.test('may have only a partition key', async () => {
    await until('the table exists', () => server.createTable('renamed', 'partition').then(() => true))
    await using leases = await connect(`${server.url(server.port, 'renamed')}&partition-key=partition`, PATIENT)
    assert.equal(await leases.run('a', () => keysOf(leases)), 'a')
  })

  await t.test('is refused if a key is a number, and probe() names an index that gets the entries', async (t) => {
    const key = (AttributeName: string) => [{ AttributeName, KeyType: 'HASH' }]
    const index = (name: string) => ({ IndexName: `by-${name}`, KeySchema: key(name) })
    const AttributeDefinitions = [{ AttributeName: 'id', AttributeType: 'N' }]
    const Table = {
      KeySchema: key('id'),
      AttributeDefinitions,
      GlobalSecondaryIndexes: ['email', 'version'].map(index),
    }
    const answers = { DescribeTable: { body: { Table } } }
    const { store, leases } = await front(t, (operation) => answers[operation])
    const { findings } = await store.probe(call)
    assert.deepEqual(JSON.stringify(findings).match(/by-\w+/g), ['by-version'])
    answers.GetItem = refusal('ValidationException', 'The provided key element does not match the schema')
    await assert.rejects(leases.acquire('a'), /key "id" is unusable, because keys must be strings/)
    answers.DescribeTable = refusal('AccessDeniedException')
    await assert.rejects(leases.acquire('a'), /expects the string partition key "id" and no sort key; set partitionKey/)
  })

  await t.test('needs a distinct name for each attribute', () => {
    for (const [names, message] of [
      [{ sortKey: 'id' }, /sortKey cannot be "id", which is the partitionKey/],
      [{ partitionKey: 'version' }, /partitionKey cannot be "version"/],
      [{ ttlAttribute: 'value' }, /ttlAttribute cannot be "value"/],
      [{ sortKey: '' }, /sortKey must be a non-empty string/],
      [{ partitionKey: 1 }, /partitionKey must be a string/],
    ])
      assert.throws(() => dynamodbStore({ send() {} }, { table: TableName, ...names }), message)
  })
})

test('listing follows pages, ignores other items and skips damaged ones', async (t) => {
  await until('the table exists', () => server.createTable('shared').then(() => true))
  const put = (id: string) => server.request('PutItem', { TableName: 'shared', Item: { id: { S: id } } })
  await Promise.all(['customer', 'holdfast#customer'].map(put))
  const { leases, warnings } = await front(
    t,
    (operation, input) => void (operation === 'Scan' && Object.assign(input, { Limit: 1 })),
    'shared',
  )
  await using _a = await leases.acquire('a')
  await using _b = await leases.acquire('b')
  await using _c = await leases.acquire('c')
  const list = async () => {
    const keys: string[] = []
    for await (const { key } of leases.list()) keys.push(key)
    return keys.join('')
  }
  assert.deepEqual([await list(), warnings], ['abc', []])
  await put(`holdfast#${'0'.repeat(64)}`)
  assert.deepEqual([await list(), warnings], ['abc', ['HOLDFAST_ENTRY_SKIPPED']])
})

test('calls succeed after every socket of the client has fallen silent', async (t) => {
  const proxy = await tcpProxy({ port: server.port, latencyMs: 20 })
  const { leases } = open(t, proxy.port, server.table, { requestHandler: { httpAgent: { maxSockets: 8 } } })
  t.after(() => proxy.close())
  for (const callers of [16, 1]) {
    await Promise.all(Array.from({ length: 16 }, (_, index) => leases.inspect(`${index}`)))
    proxy.silence()
    const results = Array.from({ length: callers }, (_, index) => leases.run(`${index}`, () => 'ran'))
    assert.deepEqual(await Promise.all(results), Array(callers).fill('ran'))
  }
})

test('a burst succeeds if the server closes its idle connections just as they are used', async (t) => {
  const sockets = []
  let closing = new Set()
  const relay = createTcpServer((socket) => {
    const upstream = createConnection(server.port, '127.0.0.1').on('error', () => {})
    sockets.push(socket.on('error', () => {}).on('close', () => upstream.destroy()))
    upstream.pipe(socket).on('data', (bytes) => (closing.has(socket) ? socket.destroy() : upstream.write(bytes)))
  })
  await once(relay.listen(0, '127.0.0.1'), 'listening')
  const proxy = await tcpProxy({ port: relay.address().port, latencyMs: 60 })
  t.after(() => proxy.close().finally(() => relay.close()))
  await using leases = await connect(server.url(proxy.port), { ...PATIENT, namespace: t.name, onWarning() {} })
  const burst = (work) => Promise.all(Array.from({ length: 64 }, (_, number) => work(`key ${number}`)))
  const held = await burst((key) => leases.acquire(key))
  for (const work of [
    async (key) => assert.equal((await leases.inspect(key)).state, 'held'),
    (key) => held.find((lease) => lease.key === key).release(),
    async (key) => assert.equal(await leases.inspect(key), null),
  ]) {
    closing = new Set(sockets)
    await burst(work)
  }
})

test('a request is repeated once after a closed connection, even if a stall has already copied it', async (t) => {
  for (const closesAll of [false, true]) {
    const sockets = []
    const relay = createTcpServer((socket) => {
      sockets.push(socket.on('error', () => {}))
      if (sockets.length <= 2) return
      if (closesAll) return void socket.destroy()
      const upstream = createConnection(server.port, '127.0.0.1').on('error', () => {})
      socket.pipe(upstream).pipe(socket)
    })
    await once(relay.listen(0, '127.0.0.1'), 'listening')
    // The SDK also makes only one attempt when a burst has used up its retry quota.
    const client = new DynamoDBClient({ endpoint: server.endpoint(relay.address().port), maxAttempts: 1 })
    t.after(() => {
      client.destroy()
      relay.close()
      for (const socket of sockets) socket.destroy()
    })
    const environment = virtualEnvironment(1)
    const inspected = dynamodbStore(client, { table: server.table, environment }).inspect(KEY, call)
    await until('the request is sent', async () => sockets.length === 1)
    await environment.advance(1_100)
    await until('its copy is sent', async () => sockets.length === 2)
    sockets[0].destroy()
    if (closesAll) await assert.rejects(inspected, /socket hang up|ECONNRESET|EPIPE/)
    else assert.equal(await inspected, null)
    assert.equal(sockets.length, 3)
  }
})

test('a slow request is not repeated while others are answered', async (t) => {
  const client = new DynamoDBClient({ endpoint: server.endpoint() })
  t.after(() => client.destroy())
  const environment = virtualEnvironment(1)
  const slow = deferred()
  let slowRequests = 0
  const send = (command, options) => {
    if (!command.input.Key.id.S.endsWith(keyHash({ namespace: 'n', name: 'slow' })))
      return client.send(command, options)
    slowRequests++
    const aborted = once(options.abortSignal, 'abort').then(() => Promise.reject(options.abortSignal.reason))
    return Promise.race([aborted, slow.promise.then(() => client.send(command, options))])
  }
  const store = dynamodbStore({ send }, { table: server.table, environment })
  const inspect = (name: string) => store.inspect({ namespace: 'n', name }, { signal: new AbortController().signal })
  const result = inspect('slow')
  for (let step = 0; step < 8; step++) {
    await inspect('quick')
    await environment.advance(500)
  }
  assert.equal(slowRequests, 1)
  await environment.advance(2_500)
  assert.equal(slowRequests, 2, 'the request was not repeated in silence')
  slow.resolve()
  assert.equal(await result, null)
  await store.close()
})

test('close() ends a request that hangs', async (t) => {
  const proxy = await tcpProxy({ port: server.port })
  t.after(() => proxy.close())
  const { store } = open(t, proxy.port)
  proxy.hole()
  const rejected = assert.rejects(store.inspect({ namespace: 'n', name: 'k' }, call), /closed/)
  await until('the request is sent', async () => proxy.counts.lostRequestBytes > 0)
  await store.close()
  await rejected
})

test('at a 60 ms round trip, steady load on free keys and on a shared key all gets done', async (t) => {
  const proxy = await tcpProxy({ port: server.port, latencyMs: 60 })
  const clients = await Promise.all([0, 1].map(() => connect(server.url(proxy.port), PATIENT)))
  t.after(() => Promise.all(clients.map((leases) => leases.close())).finally(() => proxy.close()))
  const turns: bigint[] = []
  let done = 0
  const repeat = async (work) => {
    for (let round = 0; round < 5; round++) await work()
  }
  await Promise.all(
    clients.flatMap((leases, client) => [
      repeat(() => leases.run('shared', ({ fence }) => turns.push(fence))),
      ...[0, 1, 2, 3].map((lane) => repeat(() => leases.run(`${client}/${lane}`, () => done++))),
    ]),
  )
  assert.deepEqual([done, turns.length], [40, 10])
  assert.ok(turns.every((fence, index) => index === 0 || fence > turns[index - 1]))
})

test('store URLs keep their meaning when formatted, and mistakes are explained', () => {
  const description = parseStoreUrl(`${server.url(1, 'My.Table')}&max-clock-skew=2s`)
  const parameters = { region: 'us-east-1', endpoint: 'http://127.0.0.1:1', maxClockSkewMs: 2_000 }
  assert.deepEqual(description, { kind: 'dynamodb', table: 'My.Table', parameters })
  assert.deepEqual(parseStoreUrl(adapterFor(description).format(description)), description)
  for (const [url, message] of [
    ['dynamodb://localhost:8000', /expected dynamodb:\/\/TABLE/],
    ['dynamodb://id:secret@table', /\*\*\*@table: credentials are not allowed/],
    ['dynamodb://table?endpoint=localhost:8000', /endpoint must be an http or https URL/],
    ['dynamodb://table?region=a.b/', /region must be/],
    [`${server.url()},${server.url()}`, /several URLs/],
  ])
    assert.throws(() => parseStoreUrl(url), message)
})
