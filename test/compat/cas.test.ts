/** The compare-and-swap engine, on a backend such as users write. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../lab/simulation/index.js'
import { casServer, casWorld } from '../support/cas/server.js'
import { checkTurns, UNEQUAL } from '../support/cas/unequal.js'
import { assertPreserved, fieldFacts } from './snapshot.js'
import { BOTH_ORDERS } from './versions.js'

test('the names and fields of entries, including a revoked lease and a reservation', () =>
  assertPreserved(/^turn [\da-f]{64}\.reservation\.since: number$/m, async (version) => {
    const [{ createLeases, sleep }, { casStore, keyHash }] = [await version.load('.'), await version.load('./cas')]
    const environment = virtualEnvironment('compat')
    const server = casServer(environment)
    const facts: string[] = []
    const connect = (roundTripMs: number) => {
      const backend = server.connect(roundTripMs)
      const write: typeof backend.write = (key, expected, entry, signal) => {
        facts.push(`${key.namespace}/${key.name} is ${keyHash(key)}`, ...fieldFacts('write', entry))
        facts.push(...fieldFacts(key.name, JSON.parse(entry.value)))
        return backend.write(key, expected, entry, signal)
      }
      return createLeases(casStore({ ...backend, write }, { environment }), { environment, namespace: '\u00e9' })
    }
    const [near, far] = [connect(2), connect(60)]
    const scenario = async () => {
      await near.once('recorded', { slot: 'a' }, () => {})
      const revoked = await near.acquire('revoked')
      await far.revoke('revoked')
      await revoked.release()

      let isServed = false
      const occupy = async () => {
        while (!isServed) await near.run('busy', () => sleep(environment.clock, 100))
      }
      const wait = () => far.run('busy', { waitMs: 60_000 }, () => {}).finally(() => (isServed = true))
      await Promise.all([occupy(), wait()])
      assert.ok(facts.includes('busy.turn.spent: string'), 'the waiter was served through its reservation')
      await Promise.all([near.close(), far.close()])
    }
    await environment.runUntil(scenario())
    return facts
  }))

for (const [busy, waiter] of BOTH_ORDERS)
  test(`a busy process with ${busy.name} lets in a waiter with ${waiter.name}`, async () => {
    for (const setup of Object.values(UNEQUAL)) {
      const { env: environment, server, run, pause } = casWorld()
      const open = async (version, roundTripMs, ttlMs) => {
        const store = (await version.load('./cas')).casStore(server.connect(roundTripMs), { environment })
        return (await version.load('.')).createLeases(store, { environment, ttlMs, onWarning() {} })
      }
      const [near, far] = [await open(busy, 4, setup.ttlMs), await open(waiter, setup.roundTripMs, 10_000)]
      await run(() => checkTurns(near, far, pause, setup))
    }
  })
