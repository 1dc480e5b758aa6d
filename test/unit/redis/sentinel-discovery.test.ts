/** Selecting the master from the reports of several sentinels, and confirming it while it is in use. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { Connection } from '../../../src/stores/redis/connection.js'
import { sentinelClient } from '../../../src/stores/redis/sentinel/connection.js'
import { DEPARTED_MS, judgeContact, parsePeers, requiredReports } from '../../../src/stores/redis/sentinel/contact.js'
import {
  isSettled,
  type SentinelResult,
  selectMaster,
  UnknownMasterError,
} from '../../../src/stores/redis/sentinel/discovery.js'
import type { SentinelSource } from '../../../src/stores/redis/sentinel/drivers.js'
import { parseMasterReport } from '../../../src/stores/redis/sentinel/report.js'
import { StoreWarnings } from '../../../src/util/warnings.js'
import { ScriptedServer } from '../../support/redis/scripted-server.js'

const sentinels = [1, 2, 3].map((port) => ({ host: 's', port }))
const report = (port: number, epoch: number): SentinelResult => ({
  address: { host: 'm', port },
  epoch,
  others: 2,
  quorum: 2,
  sentinels: null,
  replicas: null,
})
const timedOut = new Error('no response')
const selectPort = (...results: SentinelResult[]) => selectMaster(sentinels.slice(0, results.length), results, 'x').port

test('the highest epoch wins, even against a majority', () => {
  assert.equal(selectPort(report(1, 4), report(1, 4), report(2, 5)), 2)
  assert.equal(selectPort(report(2, 5), timedOut, report(1, 4)), 2)
})

test('within one epoch the most reported address wins, and a tie is an error', () => {
  assert.equal(selectPort(report(1, 4), report(2, 4), report(1, 4)), 1)
  assert.throws(
    () => selectPort(report(1, 4), report(2, 4), timedOut),
    /different masters \(s:1: reports m:1; s:2: reports m:2; /,
  )
})

test('at least half of the sentinels must respond', () => {
  assert.deepEqual([1, 2, 3, 4, 5].map(requiredReports), [1, 1, 2, 2, 3])
  assert.equal(selectPort(report(1, 4), timedOut), 1)
  assert.throws(() => selectPort(report(1, 4), timedOut, timedOut), /fewer than half of the sentinels/)
  assert.throws(() => selectPort(timedOut, timedOut, timedOut), /from any sentinel \(s:1: no response; s:2/)
  const unknown = new UnknownMasterError('unknown master')
  assert.throws(() => selectPort(unknown, unknown), /unknown master "x"\. Use the name/)
  assert.throws(() => selectPort(unknown, timedOut), /from any sentinel/)
})

test('discovery finishes as soon as a majority agrees', () => {
  assert.ok(isSettled([report(1, 4), 'waiting', report(1, 4)]))
  assert.ok(!isSettled([report(1, 4), 'waiting', 'waiting']))
  assert.ok(!isSettled([report(1, 4), 'waiting', report(1, 5)]))
  assert.ok(!isSettled([report(1, 4), 'waiting', timedOut]))
  assert.ok(isSettled([timedOut, timedOut, timedOut]))
})

test('parses RESP2 and RESP3 replies, and advances the epoch of a failover in progress', () => {
  const flat = ['name', 'x', 'ip', 'm', 'port', '1', 'config-epoch', '7', 'num-other-sentinels', '2', 'quorum', '2']
  const map = new Map(flat.flatMap((name, i) => (i % 2 === 0 ? [[name, flat[i + 1]] as const] : [])))
  for (const reply of [flat, map, Object.fromEntries(map)]) {
    assert.deepEqual(parseMasterReport(['m', '1'], reply), report(1, 7))
    assert.deepEqual(parseMasterReport(['m', '2'], reply), report(2, 8))
  }
  assert.equal(parseMasterReport(null, flat), null)
})

const peers = (silences: number[] | null) => silences?.map((silentMs) => ({ silentMs, hasReplied: true })) ?? null
const judge = (sentinels: number[] | null, replicas: number[] | null, quorum = 2) =>
  judgeContact([{ quorum, sentinels: peers(sentinels), replicas: peers(replicas) }])
const GONE = DEPARTED_MS

test('a sentinel counts for two seconds after it heard from half of the sentinels or from every replica', () => {
  assert.deepEqual(judge([300, 9_000], [9_000]), { kind: 'confirmed', validMs: 1_700 })
  assert.deepEqual(judge([9_000, 9_000], [100, 1_500]), { kind: 'confirmed', validMs: 500 })
  assert.deepEqual(judge([2_000, 9_000], [100, 2_000]), { kind: 'isolated', heard: 1 })
  assert.deepEqual(judge([100, 9_000, 9_000, 9_000], null), { kind: 'isolated', heard: 2 })
  assert.equal(judge(null, null).kind, 'denied')
})

test('long-silent sentinels are disregarded only if those in contact reach the quorum', () => {
  assert.equal(judge([100, 100, GONE, GONE, GONE, GONE], [100, GONE]).kind, 'departed')
  assert.equal(judge([100, 9_000, GONE, GONE], [100, GONE]).kind, 'departed')
  assert.equal(judge([GONE, GONE], [GONE], 1).kind, 'isolated')
  assert.equal(judge([100, GONE, GONE, GONE], [GONE], 3).kind, 'isolated')
})

test('a restarted sentinel is not in contact with peers that have never replied', () => {
  const entry = (silentMs: number, pendingMs: number) => ['last-ok-ping-reply', silentMs, 'last-ping-sent', pendingMs]
  const kind = (...entries: unknown[]) =>
    judgeContact([{ quorum: 2, sentinels: parsePeers(entries), replicas: null }]).kind
  assert.equal(kind(entry(300, 300), entry(300, 301)), 'isolated')
  assert.equal(kind(entry(300, 300), entry(1_100, 50)), 'confirmed')
  assert.equal(kind(['name', 'no ping times']), 'denied')
})

/** Three sentinels in virtual time. The client lists those in `listed`. The master goes on answering if replaced. */
function deployment(listed = [0, 1, 2]) {
  const env = virtualEnvironment('sentinels')
  const views = [0, 1, 2].map((n) => ({
    id: `id${n}` as string | Error,
    epoch: 1,
    others: 2,
    silentMs: 0,
    listError: undefined as Error | undefined,
  }))
  const answerFrom =
    (view: (typeof views)[0]) =>
    ([, command]: readonly string[]) => {
      // The master of each epoch has that number as its port.
      const { epoch, others, silentMs, listError } = view
      if (command === 'GET-MASTER-ADDR-BY-NAME') return ['m', epoch]
      if (command === 'MYID') return view.id
      if (command === 'MASTER')
        return { ip: 'm', port: epoch, 'config-epoch': epoch, 'num-other-sentinels': others, quorum: 2 }
      return listError ?? [0, 1].map(() => ['last-ok-ping-reply', silentMs])
    }
  const servers = views.map((view) => new ScriptedServer(env.clock, answerFrom(view)))
  /** The sentinel at each port. The last is a second address of the first. */
  const routes = [...servers, servers[0]]
  const master = new ScriptedServer(env.clock, () => 'OK')
  const source: SentinelSource = {
    sentinels: listed.map((port) => ({ host: 's', port })),
    master: 'x',
    database: 0,
    open: ({ port }, role) => (role === 'sentinel' ? routes[port] : master).connect(),
    translate: (address) => address,
  }
  const warnings: string[] = []
  const reporter = new StoreWarnings()
  reporter.subscribe(({ message }) => void warnings.push(message))
  const client = sentinelClient(source, reporter)
  const connect = () => new Connection(client, { environment: env, prefix: 'p' }, () => {})
  async function open() {
    const connection = connect()
    await env.runUntil(connection.ready())
    return { connection, write: () => env.runUntil(connection.request(['SET'], 10_000)) }
  }
  function failOver() {
    for (const view of views) view.epoch++
  }
  return { env, views, servers, routes, master, client, warnings, connect, open, failOver }
}

const REPLACED = { effect: 'unknown', message: /the master changed from m:1 to m:2/ }
const ISOLATED = /fewer than half of the sentinels/

for (const [reply, idleMs, replyMs] of [
  ['a slow reply', 0, 300],
  ['a reply that outlasts the confirmation', 950, 100],
] as const)
  test(`${reply} counts only if the sentinels still name its master`, async () => {
    const { env, master, warnings, open, failOver } = deployment()
    const { write } = await open()
    await write()
    master.replyMs = replyMs
    await env.advance(idleMs)
    assert.equal(await write(), 'OK')
    await env.advance(idleMs)
    env.clock.timer(replyMs / 2, failOver)
    await assert.rejects(write(), REPLACED)
    assert.equal(master.commands.length, 3, 'the old master executed the write')
    assert.deepEqual(warnings, [])
  })

test('a replaced master gets no command a second after the sentinels were asked, even if they are slow', async () => {
  for (const replyMs of [1, 900]) {
    const { env, servers, master, open, failOver } = deployment()
    for (const server of servers) server.replyMs = replyMs
    env.clock.timer(replyMs / 2, failOver)
    const { write } = await open()
    await env.advance(1_010 - replyMs)
    await assert.rejects(write(), REPLACED)
    await env.advance(10)
    assert.deepEqual(master.commands, [])
  }
})

test('a confirmation ends as soon as the contact of a single sentinel is two seconds old', async () => {
  const { env, views, open } = deployment([0])
  views[0].silentMs = 1_800
  const { write } = await open()
  await env.advance(300)
  views[0].silentMs += 300
  await assert.rejects(write(), ISOLATED)
})

test('a sentinel that learns of others is no longer enough by itself', async () => {
  const { env, views, open } = deployment([0])
  views[0].others = 0
  const { write } = await open()
  Object.assign(views[0], { others: 2, silentMs: 9_000 })
  await env.advance(1_000)
  await assert.rejects(write(), ISOLATED)
})

test('a sentinel that knows no others does not outweigh one that has lost contact with them', async () => {
  const { views, open } = deployment([0, 1])
  views[0].others = 0
  Object.assign(views[1], { others: 4, silentMs: 9_000 })
  await assert.rejects(open(), ISOLATED)
})

test('a sentinel that is listed twice has one vote', async () => {
  const { views, servers, open } = deployment([0, 0, 1, 2])
  views[0].silentMs = 9_000
  for (const server of servers.slice(1)) server.isDown = true
  await assert.rejects(open(), ISOLATED)
})

for (const listed of [
  [0, 3],
  [0, 3, 1],
  [0, 3, 1, 2],
])
  test(`a sentinel that has two of ${listed.length} addresses has one vote`, async () => {
    const { env, views, servers, warnings, open } = deployment(listed)
    const { write } = await open()
    assert.equal(await write(), 'OK')
    views[0].silentMs = 9_000
    for (const server of servers.slice(1)) server.isDown = true
    await env.advance(1_000)
    await assert.rejects(write(), ISOLATED)
    await assert.rejects(open(), ISOLATED)
    assert.deepEqual(warnings, [])
  })

test('two reports of one sentinel are no majority, and its later epoch counts', () => {
  const from = (id: string, port: number, epoch: number) => Object.assign(report(port, epoch), { id })
  assert.ok(!isSettled([from('a', 1, 4), from('a', 1, 4), 'waiting']))
  assert.equal(selectPort(from('a', 1, 4), from('a', 2, 5), from('b', 1, 4)), 2)
  assert.throws(() => selectPort(from('a', 1, 4), from('a', 1, 4), from('b', 2, 4)), /s:2: another address/)
})

test('an address that led to another sentinel for a while counts again afterwards', async () => {
  const { views, servers, routes, open } = deployment()
  routes[1] = servers[0]
  const { connection } = await open()
  connection.end(new Error('closed'))
  routes[1] = servers[1]
  servers[0].isDown = true
  for (const view of views) view.silentMs = 9_000
  assert.equal(await (await open()).write(), 'OK')
})

test('sentinels that refuse to identify themselves count by address, and are asked once', async () => {
  const { env, views, servers, warnings, open } = deployment()
  for (const view of views) Object.assign(view, { id: new Error('NOPERM no permissions'), silentMs: 9_000 })
  servers[2].isDown = true
  const { write } = await open()
  await env.advance(1_000)
  assert.equal(await write(), 'OK')
  assert.deepEqual([servers[0].commands.filter(([, name]) => name === 'MYID').length, warnings], [1, []])
})

test('a connection that breaks before the ID is not mistaken for a refusal', async () => {
  const { views, open } = deployment([0, 3])
  views[0].id = new Error('connection reset')
  await assert.rejects(open(), /connection reset/)
})

test('a connection that breaks before the list of peers is not mistaken for a missing permission', async () => {
  const { views, warnings, open } = deployment([0])
  views[0].listError = new Error('connection reset')
  await assert.rejects(open(), /connection reset/)
  assert.deepEqual(warnings, [])
})

test('half of the sentinels need no contact with the others, and only unlisted ones are reported', async () => {
  for (const listed of [
    [0, 1],
    [0, 1, 2],
  ]) {
    const { views, client, warnings, open } = deployment(listed)
    for (const view of views) view.silentMs = 9_000
    assert.equal(await (await open()).write(), 'OK')
    assert.equal(
      client.findings?.().some(({ message }) => /list all/.test(message)),
      listed.length < 3,
    )
    assert.deepEqual(warnings, [])
  }
})

test('one failed confirmation costs no command', async () => {
  const { env, servers, warnings, open } = deployment([0])
  const { write } = await open()
  await env.advance(1_000)
  servers[0].replyMs = 60_000
  env.clock.timer(100, () => {
    servers[0].replyMs = 1
  })
  assert.equal(await write(), 'OK')
  assert.deepEqual(warnings, [])
})

test('a connection that is closed during a confirmation opens nothing afterwards', async () => {
  const { env, servers, master, connect, open } = deployment()
  const { connection } = await open()
  connect().end(new Error('closed'))
  await env.advance(10_000)
  assert.equal(master.openConnections, 1)
  // By now the connections to the sentinels are idle, so they would be replaced if they did not reply.
  for (const server of servers) server.replyMs = 60_000
  env.clock.timer(10, () => connection.end(new Error('closed')))
  await assert.rejects(env.runUntil(connection.request(['SET'], 10_000)), /closed/)
  for (const server of servers) server.replyMs = 1
  await env.advance(10_000)
  assert.deepEqual(
    servers.map(({ openConnections }) => openConnections),
    [0, 0, 0],
  )
})
