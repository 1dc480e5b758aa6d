import { parseArgs } from 'node:util'
import { formatNumber, table } from '../scripts/results/table.js'
import { type PostgresServer, postgresServer } from '../test/support/servers/postgres.js'
import { allowBothKinds } from '../test/support/sql-session/both-kinds.js'
import { ALL_CONTESTANTS } from './contestants/index.js'
import {
  type Compared,
  type DatabasePort,
  handoff,
  ratioHeading,
  uncontended,
  withWorker,
} from './support/databases.js'
import { inRounds, middle, nameOf, ratioToBaseline } from './support/rounds.js'

export const summary =
  'PostgreSQL leases compared with plain advisory locks and a lock table: ' +
  '[--quick] [--rounds N] [--only uncontended,handoff,contention] [--against CHECKOUT]'

const RAW = 'postgres-raw'
const OURS = 'postgres-holdfast'
const TABLE = 'postgres-table'
const NAIVE = 'postgres-naive'
const COMPARED: Compared = [RAW, OURS, TABLE]
const PARTS = ['uncontended', 'handoff', 'contention']

export async function run(args: readonly string[]): Promise<void> {
  const { values } = parseArgs({
    args: [...args],
    options: {
      quick: { type: 'boolean', default: false },
      rounds: { type: 'string' },
      against: { type: 'string' },
      only: { type: 'string', default: PARTS.join(',') },
    },
  })
  const rounds = values.rounds === undefined ? (values.quick ? 1 : 5) : Number(values.rounds)
  if (!Number.isInteger(rounds) || rounds < 1)
    throw new Error(`--rounds must be a positive integer, but got ${values.rounds}`)
  const parts = values.only.split(',')
  const wrong = parts.find((part) => !PARTS.includes(part))
  if (wrong !== undefined)
    throw new Error(`--only must name some of ${PARTS.join(', ')}, but got ${JSON.stringify(wrong)}`)
  const ms = values.quick ? 250 : 1_000
  const server = await postgresServer()
  const site = { port: server.port, against: values.against }
  const compared: Compared = values.against ? ['postgres-table-other', TABLE] : COMPARED
  const contenders: Compared = values.against ? compared : [...compared, NAIVE]
  try {
    await allowBothKinds(server)
    console.log('Compare figures only within one run.\n')
    for (const id of contenders) console.log(`- ${nameOf(id)}: ${ALL_CONTESTANTS[id].note}`)
    if (parts.includes('uncontended'))
      for (const inFlight of [1, 16, 256]) await uncontended(site, compared, inFlight, rounds, ms)
    if (parts.includes('handoff'))
      for (const waiters of values.quick ? [8] : [8, 64]) await handoff(site, compared, waiters, rounds, 2 * ms)
    if (parts.includes('contention'))
      for (const keys of [1, 1_000])
        for (const clients of values.quick ? [8] : [1, 8, 32, 64])
          await contention(server, site, contenders, clients, keys, rounds, ms)
  } finally {
    await server.end()
  }
}

async function contention(
  server: PostgresServer,
  site: DatabasePort,
  compared: Compared,
  clients: number,
  keys: number,
  rounds: number,
  ms: number,
): Promise<void> {
  const what = `${clients} client${clients === 1 ? '' : 's'}, ${keys} key${keys === 1 ? '' : 's'}, immediate release`
  const results = await inRounds(rounds, compared, what, async (id) => {
    const before = await transactions(server)
    const [warm, storm] = await withWorker(site, id, async (worker) => [
      await worker.run('storm', { clients, keys, ms: ms / 2 }),
      await worker.run('storm', { clients, keys, ms }),
    ])
    const statements = ((await transactions(server)) - before) / (warm.taken + storm.taken)
    return { ...storm, statements }
  })
  const rows = [...results].map(([id, all]) => [
    nameOf(id),
    formatNumber(middle(all, (each) => each.perSecond)),
    ratioToBaseline(results, id, (each) => each.perSecond, compared[0]),
    ...[
      middle(all, (each) => each.p50Ms),
      middle(all, (each) => each.p99Ms),
      Math.max(...all.map((each) => each.longestMs)),
      middle(all, (each) => each.statements),
    ].map(formatNumber),
  ])
  console.log(`\nContention: ${what}\n`)
  console.log(
    table(
      [
        '',
        'acquisitions/s',
        ratioHeading(compared),
        'wait p50 ms',
        'wait p99 ms',
        'longest ms',
        'statements/acquisition',
      ],
      rows,
    ),
  )
}

/** Counts the server's transactions. Waits for other sessions to end, because that flushes their statistics. */
async function transactions(server: PostgresServer): Promise<number> {
  while (
    Number((await server.sql(`select count(*) from pg_stat_activity where backend_type = 'client backend'`))[0]) > 1
  )
    await new Promise((resolve) => setTimeout(resolve, 20))
  return Number((await server.sql('select sum(xact_commit + xact_rollback) from pg_stat_database'))[0])
}
