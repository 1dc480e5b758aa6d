/** Runs the fencing guide's job on three replicas, whose holder is killed or frozen on each night. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { JsonChild } from '../../support/processes/json-child.js'
import { establishedPostgres } from '../../support/servers/postgres.js'
import { until } from '../../support/waiting/until.js'

const REPLICA = new URL('../../support/children/recipe-replica.js', import.meta.url)
const [BEGIN, COMMIT] = ['begin', 'commit']

const server = await establishedPostgres()
const operator = await connect(`${server.url()}?locks=table`, { onWarning() {} })
const database = server.client()
let replicas: JsonChild<{ event: string; cron?: string; error?: string }>[] = []
let nights = 0

before(async () => {
  await database.connect()
  await database.query('CREATE TABLE accounts AS SELECT 0 AS balance')
})
after(async () => {
  await Promise.all([...replicas.map((each) => each.kill()), operator.close(), database.end()])
  await server.end()
})

const charges = async () => -(await database.query('SELECT balance FROM accounts')).rows[0].balance

/** Resolves with the replica that had the fault, once another has retried its run with success. */
async function runNight(fault, more = {}) {
  await database.query('UPDATE accounts SET balance = 0')
  while (replicas.length < 3) replicas.push(new JsonChild(REPLICA, [server.url()]))
  await Promise.all(replicas.map((each) => each.waitFor('ready')))
  const night = { plannedAt: Date.UTC(2027, 0, ++nights, 1, 30), fault, cron: undefined, ...more }
  for (const replica of replicas) {
    replica.events.length = 1
    replica.process.stdin.write(`${JSON.stringify(night)}\n`)
    night.cron = (await replica.waitFor('scheduled')).cron
  }
  const has = (name: string) => replicas.find(({ events }) => events.some(({ event }) => event === name))
  await until('the first attempt has its fault', async () => !!has('fault'), 60_000)
  const holder = has('fault')
  if (fault.signal === 'SIGKILL') replicas = replicas.filter((each) => each !== holder)
  const hasSucceeded = async () => (await operator.history('fees')).runs[0].outcome === 'succeeded'
  await until('a retry has succeeded', hasSucceeded, 60_000)
  assert.ok((await operator.history('fees')).runs[0].attempt > 1)
  return holder
}

for (const when of ['before', 'after'])
  test(`a holder that is killed ${when} its commit leaves one charge`, async () => {
    await runNight({ when, at: COMMIT, signal: 'SIGKILL' })
    assert.equal(await charges(), 1)
  })

for (const [place, at, error] of [
  ['before', BEGIN, /StaleFenceError/],
  ['in', COMMIT, /idle|not confirmed|connection/i],
] as const)
  test(`a holder that is frozen past its TTL ${place} its transaction leaves one charge`, async () => {
    const holder = await runNight({ when: 'before', at, signal: 'SIGSTOP' })
    holder.resume()
    assert.match((await holder.waitFor('threw')).error, error)
    assert.equal(await charges(), 1)
  })

test('a rerun of a committed day succeeds and charges nothing', async () => {
  const { slot } = (await operator.history('fees')).runs.find(({ outcome }) => outcome === 'succeeded')
  await operator.triggerJob('fees', { plannedAt: slot as Date })
  const hasRerun = async () =>
    (await operator.history('fees')).runs.some(({ trigger, outcome }) => trigger && outcome === 'succeeded')
  await until('the rerun has succeeded', hasRerun, 60_000)
  assert.equal(await charges(), 1)
})

test('control: with write(), a holder that is killed after its commit leaves two charges', async () => {
  await runNight({ when: 'after', at: COMMIT, signal: 'SIGKILL' }, { hasNoMarker: true })
  assert.equal(await charges(), 2)
})
