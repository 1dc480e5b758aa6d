/** What must hold when one version of `guard.once()` meets the markers of another. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { current, handovers, orderName, previous, type Version } from './versions.js'

const DAY = 86_400_000
const NOW = Date.now()
const daysAgo = (days: number) => ({ plannedAt: new Date(NOW - days * DAY) })

const IDS = [
  'invoice-2031',
  `'"\\ na\u00efve \u{1f512}`,
  'x'.repeat(512),
  daysAgo(0),
  ...[0, 2n ** 64n, 'eu:\u00e9'].map((step) => ({ ...daysAgo(0), step })),
]
const OTHER_IDS = ['Invoice-2031', daysAgo(1), { ...daysAgo(0), step: 1 }]

/** Each form of a marker's owner, as a lease and the guard's options. */
const OWNERS = {
  'a key': (key, fence) => [{ key, fence }],
  'a key in a namespace': (key, fence) => [{ key, fence, namespace: 'shop/\u00e9' }],
  'a key with a resource': (key, fence) => [{ key, fence }, { resource: `${key} resource` }],
  'a long key': (key, fence) => [{ key: key.padEnd(300, 'x'), fence }],
  'a group': (key, fence) => [{ leases: ['b', 'a'].map((part) => ({ key: key + part, fence })) }],
}

export function markerChecks({ dialect, sql, once }): void {
  /** Returns a function that calls `once()` with a new lease, and tells whether the work has committed. */
  async function openJob(key: string, owner = OWNERS['a key']) {
    await sql('CREATE TABLE IF NOT EXISTS commits (id INTEGER)')
    const count = async () => Number((await sql('SELECT COUNT(*) FROM commits'))[0])
    let fence = 0n
    return async (version: Version, id) => {
      const [lease, options] = owner(key, ++fence)
      const before = await count()
      const { ran } = await once(await version.load('./fencing'), lease, id, 'INSERT INTO commits VALUES (1)', options)
      assert.equal(await count(), before + Number(ran))
      return ran
    }
  }

  for (const order of handovers('0.11.0')) {
    const [writer, successor] = order
    // An earlier release has stopped by the time that its successor writes.
    const readers = [previous, current].includes(writer) ? [successor, writer] : [successor]

    for (const [kind, owner] of Object.entries(OWNERS))
      test(`${successor.name} skips the work that ${writer.name} has committed for ${kind}`, async () => {
        const ran = await openJob(`${kind} ${orderName(order)}`, owner)
        for (const id of IDS) assert.equal(await ran(writer, id), true)
        for (const id of OTHER_IDS) assert.equal(await ran(successor, id), true)
        for (const reader of readers)
          for (const id of [...IDS, ...OTHER_IDS]) assert.equal(await ran(reader, id), false)
      })

    for (const pruner of order)
      test(`${successor.name} refuses the times of ${writer.name} that ${pruner.name} has pruned`, async () => {
        const key = `pruned by ${pruner.name} ${orderName(order)}`
        const ran = await openJob(key)
        const [deleted, kept] = [
          [daysAgo(201), { ...daysAgo(200), step: 1 }],
          ['a name', daysAgo(150)],
        ]
        const ofJob = `resource LIKE 'holdfast:once:["default","${key}"]:%'`
        for (const id of [...deleted, ...kept]) assert.equal(await ran(writer, id), true)
        // A marker also stays for 90 days after its commit, whose time is its `fence`.
        const isRecent = `resource LIKE '%${daysAgo(150).plannedAt.toISOString()}:'`
        await sql(
          `UPDATE holdfast_fences SET fence = fence - ${100 * DAY} WHERE ${ofJob} AND scope <> '' AND NOT ${isRecent}`,
        )

        assert.equal(await ran(pruner, daysAgo(0)), true)
        const floor = await sql(`SELECT fence FROM holdfast_fences WHERE ${ofJob} AND resource LIKE '%:pruned'`)
        assert.deepEqual(floor.map(Number), [NOW - 200 * DAY])
        for (const reader of readers) {
          for (const id of [...deleted, daysAgo(300)]) await assert.rejects(ran(reader, id), RangeError)
          for (const id of [...kept, daysAgo(0)]) assert.equal(await ran(reader, id), false)
        }
        assert.equal(await ran(successor, daysAgo(199)), true)
      })
  }

  // On PostgreSQL, work that commits in the middle leaves no marker.
  for (const order of dialect === 'postgres' ? [] : handovers('0.12.0'))
    test(`${order[1].name} refuses to repeat or skip the work that ${order[0].name} has left unfinished`, async () => {
      const key = `unfinished_${orderName(order)}`
      const commits = dialect === 'mysql' ? `CREATE TABLE ${key} (id INTEGER PRIMARY KEY)` : 'COMMIT'
      const [writer, successor] = [await order[0].load('./fencing'), await order[1].load('./fencing')]
      await assert.rejects(async () => once(writer, { key, fence: 1n }, 'import', commits))
      const repeat = async () => once(successor, { key, fence: 2n }, 'import', 'SELECT 1')
      await assert.rejects(repeat, { code: 'ERR_ONCE_UNFINISHED' })
    })
}
