/** Reloads a crontab with each kind of edit, in each state of a job. One process has all the jobs of a state. */
import assert from 'node:assert/strict'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import type { Leases } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { type CliFixture, eventually, isolatedLinuxTest, type Running } from '../../support/cli/fixture.js'
import { crontabDueNow } from '../../support/cli/jobs.js'

interface Line {
  readonly cron: string
  readonly settings: string
  readonly command: string
  readonly zone?: string
  readonly variable?: string
}

const add = (setting: string) => (line: Line) => ({ ...line, settings: `${line.settings} ${setting}` })
const laterHour = (cron: string) => (Number(cron.split(' ')[1]) + 12) % 24

/** By the key of the job that gets the edit. Every line also moves. */
const EDITS: Record<string, (line: Line, state: State) => Line | undefined> = {
  none: (line) => line,
  command: (line) => ({ ...line, command: `true; ${line.command}` }),
  variable: (line) => ({ ...line, variable: 'edited' }),
  'added-time': (line) => ({ ...line, cron: line.cron.replace(/ \d+/, `$&,${laterHour(line.cron)}`) }),
  'moved-time': (line) => ({ ...line, cron: line.cron.replace(/ \d+/, ` ${laterHour(line.cron)}`) }),
  zone: (line) => ({ ...line, zone: 'Atlantic/Reykjavik' }),
  retries: (line, { retries }) => add(`retries=${retries + 1}`)(line),
  'catch-up': add('catch-up=2h'),
  jitter: add('jitter=1s'),
  'max-hold': (line, { editedMaxHold }) => add(`max-hold=${editedMaxHold}`)(line),
  skip: add('skip-while-running'),
  chdir: add('chdir=.'),
  leftovers: add('leftovers=kill'),
  restored: () => undefined,
}
const KEYS = Object.keys(EDITS)

interface Scene {
  readonly cli: CliFixture
  readonly leases: Leases
  readonly cron: string
}

interface State {
  readonly retries: number
  readonly maxHold: string
  /** A limit that would change the outcome if it applied to the wrong run. */
  readonly editedMaxHold: string
  /** Runs before holdfast starts. Returns what to do after the reloads. */
  prepare(scene: Scene): Promise<() => unknown>
  /** What holdfast or the command prints once the job is in the state. */
  reached(key: string): string
  /** The starts in holdfast's process, and then the alerts. */
  expected(key: string): string[]
}

/** Runs the first attempt at the planned time in this process, which then leaves the job to holdfast. */
async function runFirstAttempts({ leases, cron }: Scene, retries: number, work: () => void): Promise<void> {
  const attempt = (key: string) =>
    new Promise((resolve) => {
      const job = schedule(leases, key, { cron, retries, ttlMs: 30_000, onError() {} }, () => {
        resolve(job.stop())
        work()
      })
    })
  await Promise.all(KEYS.map(attempt))
}

const STATES: Record<string, State> = {
  idle: {
    retries: 0,
    maxHold: '1s',
    editedMaxHold: '2s',
    async prepare(scene) {
      await runFirstAttempts(scene, 0, () => {})
      // Only another run can show that the limit and the alert are still in place.
      return () => Promise.all(KEYS.map((key) => scene.leases.triggerJob(key)))
    },
    reached: (key) => `scheduled "${key}"`,
    expected: () => ['start triggered 1', 'alert triggered 1 lost'],
  },
  running: {
    retries: 0,
    maxHold: '1h',
    editedMaxHold: '1ms',
    prepare:
      async ({ cli }) =>
      () =>
        writeFileSync(join(cli.directory, 'go'), ''),
    reached: (key) => `^up ${key}$`,
    expected: () => ['start planned 1', 'alert planned 1 failed'],
  },
  hung: {
    retries: 0,
    maxHold: '10s',
    editedMaxHold: '1h',
    prepare: async () => () => {},
    reached: (key) => `starting the run of "${key}"`,
    expected: () => ['start planned 1', 'alert planned 1 lost'],
  },
  'awaiting a retry': {
    retries: 1,
    maxHold: '1s',
    editedMaxHold: '2s',
    async prepare(scene) {
      await runFirstAttempts(scene, 1, () => assert.fail('the first attempt'))
      // The held keys keep the retries waiting, however long the reloads take.
      const held = await Promise.all(KEYS.map((key) => scene.leases.acquire(key, { ttlMs: 30_000 })))
      return () => Promise.all(held.map((lease) => lease.release()))
    },
    reached: (key) => `holds the key; the run of "${key}"`,
    expected(key) {
      if (key === 'retries') return ['start planned 2', 'start planned 3', 'alert planned 3 lost']
      if (key === 'moved-time') return ['alert planned 1 failed']
      return ['start planned 2', 'alert planned 2 lost']
    },
  },
}

const ALERT = 'echo "$HOLDFAST_KEY alert $HOLDFAST_PLANNED_AT $HOLDFAST_ATTEMPT $HOLDFAST_OUTCOME" >>"$HOME/alerts"'
/** Hangs unless the test lets it fail. */
const COMMAND = 'echo pid $$; echo up $HOLDFAST_KEY; until [ -e go ]; do sleep 0.5; done; exit 3'

const format = (key: string, { cron, settings, command, zone = '', variable = '' }: Line) =>
  `CRON_TZ=${zone}\nA=${variable}\n# name: ${key}\n# holdfast: ${settings}\n${cron} ${command}\n`

async function reloadEveryWay(cli: CliFixture, replica: Running, original: Line, state: State): Promise<void> {
  const edited = KEYS.toReversed().map((key) => [key, EDITS[key](original, state)] as const)
  const text = edited.map(([key, line]) => (line ? format(key, line) : '')).join('')
  const changed = KEYS.length - 2
  for (const [content, pattern] of [
    ['', /did not reload.* is empty/],
    [`${text}61 * * * * true\n`, /did not reload.*minute/],
    [text.replaceAll('max-hold=', 'max-hold= '), /did not reload.*stray word/],
    [text, new RegExp(`reloaded tab: 0 added, ${changed} changed, 1 removed`)],
    [text + format('restored', original), /reloaded tab: 1 added, 0 changed, 0 removed/],
  ] as const) {
    writeFileSync(join(cli.directory, 'tab'), content)
    replica.process.kill('SIGHUP')
    await replica.waitForOutput(pattern)
  }
}

describe('a reload repeats no time, and loses no limit or alert', { concurrency: 4 }, () => {
  for (const [name, state] of Object.entries(STATES))
    isolatedLinuxTest(`while the job is ${name}`, async (cli) => {
      const { plannedAt } = await crontabDueNow(cli, Object.fromEntries(KEYS.map((key) => [key, 'true'])))
      const cron = `${plannedAt.getUTCMinutes()} ${plannedAt.getUTCHours()} * * *`
      await using leases = await connect(`sqlite:${cli.db}`, { onWarning() {} })
      const proceed = await state.prepare({ cli, leases, cron })
      const original = { cron, settings: `retries=${state.retries} max-hold=${state.maxHold}`, command: COMMAND }
      writeFileSync(join(cli.directory, 'tab'), KEYS.map((key) => format(key, original)).join(''))
      const flags = ['--ttl=30s', '--idle-poll=1s', '--json-log=log', `--on-failure=${ALERT}`]
      const replica = cli.start(['cron', '--file=tab', ...flags])
      for (const key of KEYS) await replica.waitForOutput(new RegExp(state.reached(key), 'm'))
      await reloadEveryWay(cli, replica, original, state)
      await proceed()

      const linesOf = (name: string) => {
        const file = join(cli.directory, name)
        return existsSync(file) ? readFileSync(file, 'utf8').split('\n').slice(0, -1) : []
      }
      // On a busy machine, a short max-hold can end a command before it has written anything.
      const starts = () =>
        linesOf('log')
          .map((line) => JSON.parse(line))
          .flatMap(({ event, key, plannedAt, attempt }) =>
            event === 'due' ? `${key} start ${plannedAt} ${attempt}` : [],
          )
      const eventsOf = (key: string) =>
        [...starts(), ...linesOf('alerts')]
          .filter((line) => line.startsWith(`${key} `))
          .map((line) => line.slice(key.length + 1).replace(plannedAt.toISOString(), 'planned'))
          .map((line) => line.replace(/\S+Z/, 'triggered'))
      const hasAlert = (key: string) => linesOf('alerts').some((line) => line.startsWith(`${key} `))
      // The comparison below says which alerts are missing.
      await eventually('every job has alerted', () => KEYS.every(hasAlert), 60_000, 100).catch(() => {})
      // The new schedules have had their chance to repeat a time once a later job has run twice.
      writeFileSync(join(cli.directory, 'tab'), '* * * * * * echo tick\n', { flag: 'a' })
      replica.process.kill('SIGHUP')
      await replica.waitForOutput(/(^tick$.*){2}/ms)
      const byKey = (list: (key: string) => string[]) => Object.fromEntries(KEYS.map((key) => [key, list(key)]))
      assert.deepEqual(byKey(eventsOf), byKey(state.expected))
      replica.process.kill('SIGTERM')
      assert.equal(await replica.exited, 0)
    })
})

// The jobs above are daily and end at their limits, so none of them misses a time while its old schedule is stopping.
isolatedLinuxTest('a job that stays hung goes on alerting for its missed times after each reload', async (cli) => {
  // With a miss for each job every second, the hooks would fall behind on a busy machine.
  const original = { cron: '*/6 * * * * *', settings: 'retries=0', command: COMMAND }
  const edits = { ...EDITS, 'added-time': undefined, 'moved-time': (line) => ({ ...line, cron: '*/5 * * * * *' }) }
  const keys = KEYS.filter((key) => edits[key] && key !== 'skip' && key !== 'restored')
  const write = (lineOf: (key: string) => Line) =>
    writeFileSync(join(cli.directory, 'tab'), keys.map((key) => format(key, lineOf(key))).join(''))
  write(() => original)
  const replica = cli.start(['cron', '--file=tab', '--watch', '--ttl=30s', `--on-failure=${ALERT}`])
  for (const key of keys) await replica.waitForOutput(new RegExp(`^up ${key}$`, 'm'))
  write((key) => edits[key](original, STATES.hung))
  await replica.waitForOutput(/reloaded tab: 0 added/)
  const reloadedAt = Date.now()
  const file = join(cli.directory, 'alerts')
  const isSilent = (key: string) =>
    ![...readFileSync(file, { encoding: 'utf8', flag: 'a+' }).matchAll(/^(\S+) alert (\S+) .*missed$/gm)].some(
      ([, name, plannedAt]) => name === key && Date.parse(plannedAt) > reloadedAt,
    )
  await eventually('every job has alerted', () => !keys.some(isSilent), 120_000, 100).catch(() => {})
  assert.deepEqual(keys.filter(isSilent), [])
  replica.process.kill('SIGTERM')
  await replica.exited
})
