/** Seeded races for a free key, in which a minority of the members is of no use to some or all of the callers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { sleep } from '../../../src/index.js'
import { plainClaim } from '../../support/core/claims.js'
import { cluster } from './cluster.js'
import { call } from './fixture.js'

/** Set `RACE_SEEDS` for a longer search after changing the rules for split votes. */
const SEEDS = Number(process.env.RACE_SEEDS ?? 40)
const FAULTS = ['no fault', 'silent members', 'cut links', 'lost replies', 'votes of a dead caller']

/** Returns the number of winners. Rejects if any caller gets an error. */
async function race(environment, size, fault, name) {
  const { clock, random } = environment
  const { servers, client } = cluster(environment, size)
  const first = random.below(size)
  const minority = Array.from({ length: 1 + random.below((size - 1) >> 1) }, (_, i) => (first + i) % size)
  const sharesLabel = random.chance(0.5)
  const label = (own) => (sharesLabel ? 'shared' : own)
  const distances = random.pick([[2], [60], [100], [1, 2, 30, 60, 100]])
  const jitter = random.pick([0.1, 0.8])
  const clients = Array.from({ length: 2 + random.below(4) }, (_, i) =>
    client(Array(size).fill(0), { label: label(`${i}`) }),
  )
  for (const link of clients.flatMap(({ links }) => links)) {
    const ms = random.pick(distances) / 2
    link.weather = { delayMs: [ms * (1 - jitter), ms * (1 + jitter)], loss: 0, duplicates: 0 }
  }
  await Promise.all(clients.map(({ leases }, i) => leases.run(`warm ${i}`, () => sleep(clock, 300))))
  for (const index of minority) {
    if (fault === 'silent members') servers[index].hang()
    for (const { links } of clients.filter(() => random.chance(0.5))) {
      if (fault === 'cut links') links[index].cut('both', true)
      if (fault === 'lost replies') links[index].cut('back', true)
    }
    const claim = plainClaim('dead', { key: { namespace: 'default', name }, ttlMs: 10_000, label: label('dead') })
    if (fault === 'votes of a dead caller') await servers[index].store.acquire(claim, call)
  }
  await sleep(clock, random.pick([0, 0, 300, 3_000]))
  const spreadMs = random.pick([0, 2, 30])
  const attempts = clients.map(({ leases }) =>
    sleep(clock, random.next() * spreadMs).then(() => leases.tryAcquire(name)),
  )
  return (await Promise.all(attempts)).filter(Boolean).length
}

function winners(seed, size, fault) {
  const environment = virtualEnvironment(seed)
  return environment.runUntil(race(environment, size, fault, `key ${seed}`))
}

for (const size of [3, 4, 5]) {
  for (const fault of FAULTS) {
    test(`${size} members, ${fault}: one caller wins and none fails`, async () => {
      for (let seed = 1; seed <= SEEDS; seed++) assert.equal(await winners(seed, size, fault), 1, `seed ${seed}`)
    })
  }
}

for (const [seed, size, fault] of [
  [63, 3, 'votes of a dead caller'],
  [418, 4, 'cut links'],
  [262, 5, 'votes of a dead caller'],
]) {
  test(`${size} members, ${fault}: a second attempt wins after every contender has given up`, async () => {
    assert.equal(await winners(seed, size, fault), 1)
  })
}

/** Many replicas on a healthy quorum of five. Returns how often the work ran, and rejects if a caller fails. */
async function crowd(environment, replicas, call) {
  const { clock, random } = environment
  const { client } = cluster(environment, 5)
  const distances = random.pick([[2], [60], [1, 2, 30, 60, 100]])
  const jitter = random.pick([0.1, 0.8])
  const sharesLabel = random.chance(0.3)
  const holdMs = random.pick([0, 20, 300, 5_000])
  const clients = Array.from({ length: replicas }, (_, i) =>
    client(Array(5).fill(0), { label: sharesLabel ? 's' : `${i}` }),
  )
  for (const link of clients.flatMap(({ links }) => links)) {
    const ms = random.pick(distances) / 2
    link.weather = { delayMs: [ms * (1 - jitter), ms * (1 + jitter)], loss: 0, duplicates: 0 }
  }
  await Promise.all(clients.map(({ leases }, i) => leases.run(`warm ${i}`, () => sleep(clock, 300))))
  const spreadMs = random.pick([0, 2, 30, 500])
  let runs = 0
  const work = () => sleep(clock, holdMs).then(() => runs++)
  await Promise.all(clients.map(({ leases }) => sleep(clock, random.next() * spreadMs).then(() => call(leases, work))))
  return runs
}

for (const [name, call] of Object.entries({
  'tryRun()': (leases, work) => leases.tryRun('k', work),
  'once()': (leases, work) => leases.once('k', { slot: 'a' }, work),
})) {
  test(`a healthy quorum fails none of many replicas that call ${name}`, async () => {
    for (let seed = 1; seed <= 1.5 * SEEDS; seed++) {
      const environment = virtualEnvironment(seed)
      const runs = await environment.runUntil(crowd(environment, [4, 10, 25][seed % 3], call))
      assert.ok(name === 'once()' ? runs === 1 : runs > 0, `seed ${seed}: ${runs} runs`)
    }
  })
}
