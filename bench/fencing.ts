import { formatNumber, table } from '../scripts/results/table.js'
import { createLeases } from '../src/index.js'
import { memoryStore } from '../src/stores/memory.js'
import { EMPTY, KINDS, migrate, openResource } from '../test/support/fencing/fenced-resources.js'
import { FencingFixture } from '../test/support/fencing/paused-holders.js'
import { MARKERS_HEAD, measureMarkers } from './support/markers.js'
import { medianOf } from './support/median.js'
import { interval } from './support/rounds.js'

export const summary = 'guarded writes compared with plain writes, for every guard, and the cost of once(): [ROUNDS, 9]'

/** The number of consecutive writes per sample. */
const IN_A_ROW = 50

export async function run([rounds = '9']: readonly string[]): Promise<void> {
  // This needs the clients that `npm run test:setup` installs, which listing the benchmarks must not.
  const { guardTimes } = await import('./support/guard-costs.js')
  const fixture = await FencingFixture.open()
  const leases = createLeases(memoryStore(), { ttlMs: 600_000 })
  const rows: string[][] = []
  const markerRows: string[][] = []
  try {
    for (const kind of KINDS) {
      const name = `bench_${kind.replaceAll('-', '_')}`
      await migrate(kind, fixture.endpoints, name)
      const resource = await openResource(kind, fixture.endpoints, name)
      const lease = await leases.acquire(name)
      const time = async (write: () => Promise<unknown>) => {
        const from = performance.now()
        for (let count = 0; count < IN_A_ROW; count++) await write()
        return (performance.now() - from) / IN_A_ROW
      }
      const plain = () => time(() => resource.overwrite(EMPTY))
      const guarded = () => time(() => resource.write(lease, EMPTY))
      await resource.advance(lease)
      await plain()
      await guarded()
      const pairs: [number, number][] = []
      for (let round = 0; round < Number(rounds); round++) {
        // Alternate the order, so that neither variant always runs first.
        const first = round % 2 ? await guarded() : await plain()
        const second = round % 2 ? await plain() : await guarded()
        pairs.push(round % 2 ? [second, first] : [first, second])
      }
      const middle = (index: 0 | 1) => formatNumber(medianOf(pairs.map((pair) => pair[index])).median)
      rows.push([kind, middle(0), middle(1), interval(medianOf(pairs.map(([plain, guarded]) => guarded / plain)))])
      await lease.release()
      await resource.end?.()
    }
    const lease = await leases.acquire('bench_once')
    for (const dialect of ['postgres', 'mysql'] as const)
      markerRows.push(await measureMarkers(dialect, fixture.endpoints, lease, Number(rounds)))
    await lease.release()
  } finally {
    await leases.close()
    await fixture.end()
  }
  console.log(table(['', 'plain ms', 'guarded ms', 'guarded / plain'], rows))
  console.log(`\n${table(MARKERS_HEAD, markerRows)}`)
  console.log(`\n${await guardTimes()}`)
}
