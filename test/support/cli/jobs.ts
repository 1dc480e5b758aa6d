/** Helpers for the tests of cron, jobs and history. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { connect } from '../../../src/connect/index.js'
import type { JobStatus } from '../../../src/index.js'
import { until } from '../waiting/until.js'
import { type CliFixture, CODE_CACHE, MAIN } from './fixture.js'

/** Waits until the history of the job is accepted. */
export async function waitForStatus(cli: CliFixture, key: string, accept: (status: JobStatus) => unknown, env = {}) {
  await using leases = await connect(cli.env(env).HOLDFAST_STORE ?? `sqlite:${cli.db}`, { onWarning() {} })
  let seen: unknown
  const isAccepted = async () => {
    seen = await leases.history(key).catch((error) => error)
    return Boolean(seen && !(seen instanceof Error) && accept(seen as JobStatus))
  }
  await until('the history is accepted', isAccepted, 60_000).catch(() => {
    throw new Error(`unexpected history: ${inspect(seen, { depth: 3 })}`)
  })
}

/**
 * Registers a daily schedule from a process whose clock is ten minutes behind. Its planned time was five minutes ago,
 * so the next process finds it due however slowly it starts.
 */
export async function registerEarlier(cli: CliFixture, key: string, flags: readonly string[] = [], env = {}) {
  const plannedAt = new Date(Math.floor(Date.now() / 60_000 - 5) * 60_000)
  const cron = `${plannedAt.getUTCMinutes()} ${plannedAt.getUTCHours()} * * *`
  const preload = join(cli.directory, 'earlier.cjs')
  writeFileSync(preload, 'const { now } = Date; Date.now = () => now() - 600_000')
  const first = cli.start(['cron', ...flags, key, cron, '--', 'false'], {
    env: { ...env, NODE_OPTIONS: `--require ${preload}` },
  })
  await first.waitForOutput(/the next run is at/)
  await waitForStatus(cli, key, () => true, env)
  first.process.kill('SIGTERM')
  await first.ended
  return { cron, plannedAt }
}

/** Like `registerEarlier`, for a crontab with these commands by key. Returns a function that rewrites the file. */
export async function crontabDueNow(cli: CliFixture, commands: Record<string, string>, head = '', env = {}) {
  const plannedAt = new Date(Math.floor(Date.now() / 60_000 - 5) * 60_000)
  const cron = `${plannedAt.getUTCMinutes()} ${plannedAt.getUTCHours()} * * *`
  const write = (jobs: Record<string, string>, times: Record<string, string> = {}) => {
    const lines = Object.entries(jobs).map(([key, command]) => `# name: ${key}\n${times[key] ?? cron} ${command}\n`)
    writeFileSync(join(cli.directory, 'tab'), `${head}\n${lines.join('')}`)
  }
  write(commands)
  const preload = join(cli.directory, 'earlier.cjs')
  writeFileSync(preload, 'const { now } = Date; Date.now = () => now() - 600_000')
  // The single executable ignores NODE_OPTIONS, so this always uses the package.
  const first = cli.spawn(process.execPath, [CODE_CACHE, MAIN, 'cron', '--file=tab'], {
    env: { ...env, NODE_OPTIONS: `--require ${preload}` },
  })
  await first.waitForOutput(/the next run is at/)
  for (const key of Object.keys(commands)) await waitForStatus(cli, key, () => true, env)
  first.process.kill('SIGTERM')
  await first.ended
  return { write, plannedAt }
}

/** A script that prints its key and process ID, reports TERM, and ends once the file `go-KEY` exists. */
export const WAITING =
  'trap "echo TERM $HOLDFAST_KEY; exit 9" TERM; echo pid $$; echo up $HOLDFAST_KEY $$; ' +
  'until [ -e "go-$HOLDFAST_KEY" ]; do sleep 0.2; done'
