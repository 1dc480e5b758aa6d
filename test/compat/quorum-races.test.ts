/** Released and current quorum clients compete for keys on simulated servers, in virtual time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect, Link, SimulatedServer, virtualEnvironment } from '../../lab/simulation/index.js'
import { sleep } from '../../src/index.js'
import { current, previous } from './versions.js'

/** Set `RACE_SEEDS` for a longer search after changing the rules for split votes. */
const SEEDS = Number(process.env.RACE_SEEDS ?? 1)
const load = async (version) => ({
  ...(await version.load('.')),
  ...(await version.load('./quorum')),
  name: version.name,
})
const [release, latest] = [await load(previous), await load(current)]

/** Connects one or two clients of each version, and then lets a member fail. */
async function deploy(environment, setting) {
  const { size, fault, roundTripMs } = setting
  const { clock, random } = environment
  const servers = [...'abcde'.slice(0, size)].map(
    (name) => new SimulatedServer(name, environment.machine(name), { memory: 'kept', silenceMs: 0 }),
  )
  const further = [release, latest]
  const versions = [release, latest, ...further.filter(() => random.chance(0.5))]
  const clients = versions.map(({ name, createLeases, quorumStore }, index) => {
    const machine = environment.machine(`client ${index}`)
    const weather = { delayMs: [roundTripMs * 0.3, roundTripMs * 0.7], loss: 0, duplicates: 0 }
    const members = servers.map((server) =>
      connect(server, machine, new Link(machine.random.fork(server.name), weather)),
    )
    const store = quorumStore(members, { allowLocalMembers: true, environment: machine })
    return { name, leases: createLeases(store, { environment: machine, label: `${name} ${index}` }) }
  })
  await Promise.all(clients.map(({ leases }, index) => leases.run(`warm ${index}`, () => sleep(clock, 300))))
  if (fault) random.pick(servers)[fault]()
  return clients
}

/** Every client tries a free key once. Later races show what the clients have learnt about a failed member. */
async function race({ clock, random }, clients, seed) {
  for (const key of ['a', 'b', 'c'].map((name) => `${name} ${seed}`)) {
    const spreadMs = random.pick([0, 2, 30])
    const attempts = clients.map(async ({ name, leases }) => {
      await sleep(clock, random.next() * spreadMs)
      // A release can report a split vote as an outage.
      return leases.tryAcquire(key).catch((error) => {
        if (name === latest.name || error.code !== 'ERR_LEASE_UNAVAILABLE') throw error
      })
    })
    const winners = (await Promise.all(attempts)).filter(Boolean)
    assert.equal(winners.length, 1, `${winners.length} winners for ${key}`)
    await winners[0].release()
  }
}

/** Every client asks for one key until all have had it three times. */
async function work({ clock }, clients, seed) {
  const turns = clients.map(() => 0)
  const endsAt = clock.now() + 60_000
  let [holder, highest] = [null, 0n]
  const loops = clients.map(async ({ name, leases }, index) => {
    while (Math.min(...turns) < 3) {
      assert.ok(clock.now() < endsAt, `turns of ${clients.map(({ name }) => name)}: ${turns}`)
      await leases.run(`work ${seed}`, { waitMs: 60_000 }, async ({ fence }) => {
        assert.equal(holder, null, `${name} overlaps ${holder}`)
        assert.ok(fence > highest, `${name} got ${fence} after ${highest}`)
        ;[holder, highest] = [name, fence]
        await sleep(clock, 100)
        holder = null
        turns[index]++
      })
    }
  })
  await Promise.all(loops)
}

const SETTINGS = [3, 5].flatMap((size) =>
  [undefined, 'crash', 'hang'].flatMap((fault) => [2, 60].map((roundTripMs) => ({ size, fault, roundTripMs }))),
)

for (const [promise, scenario] of [
  ['a race has one winner', race],
  ['all clients take turns, with rising tokens', work],
]) {
  test(`${release.name} and current: ${promise}`, async () => {
    const failures = []
    for (const [index, setting] of SETTINGS.entries()) {
      for (let seed = index * 10_000; seed < index * 10_000 + SEEDS; seed++) {
        const environment = virtualEnvironment(seed)
        const run = deploy(environment, setting).then((clients) => scenario(environment, clients, seed))
        await environment.runUntil(run).catch((error) => {
          failures.push(`seed ${seed}, ${JSON.stringify(setting)}: ${error.message.split('\n')[0]}`)
        })
      }
    }
    assert.deepEqual(failures, [])
  })
}
