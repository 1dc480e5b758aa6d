/**
 * Runs one seeded grid of ordinary programs and faults on several builds, and fails if the last one did worse.
 *
 * Arguments such as `store=pg ttl=3000,5000` narrow the grid. `store=redis fault=slow-lookups,lost-lookup` tests the
 * limit on lookups. With `resolver=node`, a cell runs two lookups at a time, as Node.js does. With `resolver=replaced`,
 * it runs them all at once, as a replacement of `dns.lookup` can, while other lookups occupy Node.js's threads.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { mariadbServer } from '../../test/support/servers/mariadb.js'
import { type PostgresServer, postgresServer } from '../../test/support/servers/postgres.js'
import { establishedRedis } from '../../test/support/servers/redis.js'
import { Build } from './release-grid/build.js'
import { DIMENSIONS, drawCells, everyCell, narrow, PAST_REGRESSIONS, PLAIN } from './release-grid/cells.js'
import { report } from './release-grid/report.js'
import { Trials } from './release-grid/trials.js'

export const summary =
  '[NAME=VALUE,…]… [--against COMMIT]… [--build COMMIT] [--seed 1] [--full] [--log FILE]: what has got worse'

const OPTIONS = {
  /** Default: the last release. */
  against: { type: 'string', multiple: true },
  /** Tests a release instead of the checkout. */
  build: { type: 'string', default: 'current' },
  seed: { type: 'string', default: '1' },
  /** Runs every combination of the values. */
  full: { type: 'boolean' },
  /** Writes every trial to this file, as JSON. */
  log: { type: 'string' },
} as const

async function startBuilds(against: readonly string[] | undefined, tested: string): Promise<Build[]> {
  // Importing this module builds a release, which the list of soaks should not do.
  const { current, previous, releasesSince } = await import('../../test/compat/versions.js')
  const known = [...(against || tested !== 'current' ? releasesSince('0.7.0') : []), current]
  const find = (commit: string) => {
    const version = known.find(({ name }) => commit.startsWith(name))
    if (!version) throw new Error(`unknown build ${commit}. Valid names: ${known.map(({ name }) => name).join(', ')}`)
    return version
  }
  return [...(against?.map(find) ?? [previous]), find(tested)].map((version) => new Build(version))
}

/** `pg` calls a password function only if the server asks for a password. */
async function requirePassword(server: PostgresServer): Promise<void> {
  const rules = join(server.data, 'pg_hba.conf')
  writeFileSync(rules, `host all app 127.0.0.1/32 md5\n${readFileSync(rules, 'utf8')}`)
  await server.sql("create role app superuser login password 'secret'; select pg_reload_conf()")
}

export async function run(args: readonly string[]): Promise<void> {
  const { values, positionals } = parseArgs({ args: [...args], options: OPTIONS, allowPositionals: true })
  if (!/^\d+$/.test(values.seed)) throw new Error('--seed must be a whole number')
  const dimensions = narrow(positionals)
  const cells = values.full ? everyCell(dimensions) : drawCells(dimensions, Number(values.seed))
  const regressions = positionals.length === 0 ? Object.entries(PAST_REGRESSIONS) : []
  const builds = await startBuilds(values.against, values.build)
  const [postgres, mariadb, redis] = await Promise.all([
    // Hundreds of logins with SCRAM would overload two cores.
    postgresServer(['max_connections=1000', 'password_encryption=md5']),
    mariadbServer(['max-connections=1000']),
    establishedRedis(),
  ])
  try {
    await requirePassword(postgres)
    const urls = {
      pg: `postgres://app:secret@127.0.0.1:${postgres.port}/postgres?locks=table`,
      mysql: `${mariadb.database.url}?locks=table`,
      redis: `redis://127.0.0.1:${redis.port}`,
    }
    // This creates the tables. It also shows that the builds work, because two broken ones would compare as equal.
    for (const store of DIMENSIONS.store)
      for (const build of builds) {
        const { errors } = await build.play({ ...PLAIN, store, program: 'script', ttl: 30_000 }, urls[store])
        for (const error of Object.values(errors)) throw new Error(`${build.name} fails on ${store}: ${error}`)
      }
    console.error(`Comparing ${builds.map(({ name }) => name).join(' and ')}. The whole grid takes about five minutes.`)
    const trials = new Trials(builds, urls)
    const rows = await Promise.all([
      ...regressions.flatMap(([name, fixed]) => fixed.map((cell) => trials.examine(cell, name))),
      ...cells.sort((a, b) => b.ttl - a.ttl).map((cell) => trials.examine(cell)),
    ])
    if (values.log) writeFileSync(values.log, JSON.stringify(rows))
    const { text, exitCode } = report(builds, rows)
    console.log(text)
    process.exitCode = exitCode
  } finally {
    for (const build of builds) build.end()
    await Promise.all([postgres.end(), mariadb.end(), redis.end()])
  }
}
