import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import { table } from '../scripts/results/table.js'
import { keepTemporaryFilesInMemory } from '../scripts/test/temporary-files.js'
import { tcpProxy } from '../src/verification/faults/tcp-proxy.js'
import { SERVERS } from '../test/integration/all-stores/network-stores.js'
import { portOf, withPort } from '../test/support/servers/loopback-url.js'
import type { Turn, TurnsConfig } from './jobs/take-turns.js'
import { medianOf } from './support/median.js'
import { storeName } from './support/store-names.js'

export const summary =
  'the gap between holders of a busy key: [STORE...] [--against CHECKOUT] [--callers 1x8,4x1] [--hold MS] [--thread]'

const ROUND_TRIP_MS = 40
const WARM_UP_TURNS = 10
const HANDOFFS = 48

/** Returns the turns of several processes, in order. */
async function collectTurns(processes: number, config: TurnsConfig): Promise<Turn[]> {
  const program = new URL('jobs/take-turns.js', import.meta.url)
  const start = () => fork(program, [JSON.stringify(config)], { serialization: 'advanced' })
  const children = Array.from({ length: processes }, start)
  const exits = children.map((child) => once(child, 'exit'))
  const failure = Promise.race(exits).then(() => assert.fail('a client ended early'))
  const turns: Turn[] = []
  try {
    await Promise.race([failure, Promise.all(children.map((child) => once(child, 'message')))])
    const enough = new Promise<void>((resolve) => {
      const record = (turn: Turn) => turns.push(turn) > WARM_UP_TURNS + HANDOFFS && resolve()
      for (const child of children) child.on('message', record).send('start')
    })
    await Promise.race([failure, enough])
    return turns.toSorted((a, b) => a.started - b.started).slice(WARM_UP_TURNS)
  } finally {
    for (const child of children) child.kill()
    await Promise.all(exits)
  }
}

/** Returns the median gap, the mean gap and the longest wait, in round trips. */
function summarize(turns: readonly Turn[]): string[] {
  const gaps = turns.slice(1).map((turn, index) => {
    const before = turns[index] as Turn
    assert.ok(turn.started >= before.ended && turn.fence > before.fence, 'holders overlapped, or a token did not rise')
    return turn.started - before.ended
  })
  const mean = gaps.reduce((sum, gap) => sum + gap) / gaps.length
  const longestWait = Math.max(...turns.map(({ requested, started }) => started - requested))
  return [medianOf(gaps).median, mean, longestWait].map((ms) => (ms / ROUND_TRIP_MS).toFixed(2))
}

export async function run(args: string[]): Promise<void> {
  const options = {
    against: { type: 'string' },
    callers: { type: 'string', default: '1x8,4x1' },
    hold: { type: 'string', default: '20' },
    thread: { type: 'boolean', default: false },
  } as const
  const { values, positionals } = parseArgs({ args, options, allowPositionals: true })
  keepTemporaryFilesInMemory()
  const libraries = new Map([['this', new URL('../src/connect/index.js', import.meta.url)]])
  if (values.against) libraries.set('other', pathToFileURL(join(values.against, 'dist/src/connect/index.js')))
  const rows: string[][] = []

  async function measure(store: string, direct: readonly string[]): Promise<void> {
    const proxies = await Promise.all(direct.map((url) => tcpProxy({ port: portOf(url), latencyMs: ROUND_TRIP_MS })))
    const urls = proxies.map(({ port }, index) => withPort(direct[index] as string, port))
    const config = { urls, holdMs: Number(values.hold), hasThread: values.thread }
    for (const shape of values.callers.split(',')) {
      const [processes = 1, callers = 1] = shape.split('x').map(Number)
      for (const [build, { href }] of libraries) {
        const turns = await collectTurns(processes, { ...config, callers, library: href, key: randomUUID() })
        rows.push([store, shape, build, ...summarize(turns)])
      }
    }
    await Promise.all(proxies.map((proxy) => proxy.close()))
  }

  const isSelected = (test: (name: string) => boolean) => positionals.length === 0 || positionals.some(test)
  for (const [server, start] of Object.entries(SERVERS)) {
    if (!isSelected((name) => name.replace('quorum', 'redis').startsWith(server))) continue
    const { servers, stores } = await start()
    try {
      for (const [store, urls] of Object.entries<string[]>(stores))
        if (isSelected((name) => name === store.replace(' ', '-'))) await measure(store, urls)
    } finally {
      await Promise.all(servers.map((each) => each.end()))
    }
  }
  if (rows.length === 0) throw new Error(`unknown store. Try one of: ${Object.keys(SERVERS).join(', ')}, mysql-table`)
  console.log(`In round trips of ${ROUND_TRIP_MS} ms, with ${values.hold} ms of work.\n`)
  console.log(table(['Store', 'Processes x callers', 'Build', 'Median gap', 'Mean gap', 'Longest wait'], rows))
  if (values.against || values.callers !== options.callers.default) return
  const medians = [...new Set(rows.map(([store]) => store as string))].map((store) => [
    storeName(store),
    ...rows.filter((row) => row[0] === store).map((row) => row[3] as string),
  ])
  console.log(`\nMedian gaps\n\n${table(['Store', 'Eight callers in one process', 'Four processes'], medians)}`)
}
