/** Verifies `examples/systemd` with systemd-analyze and runs the service's command. */
import assert from 'node:assert/strict'
import { copyFileSync, readFileSync } from 'node:fs'
import { describe, test } from 'node:test'
import { ExampleHost, example, exampleText } from '../../support/cli/example-host.js'
import { alive, cliFixture, eventually } from '../../support/cli/fixture.js'
import { needsCommands } from '../../support/cli/tmux.js'
import { privileged } from '../../support/sqlite/hosts.js'

const cli = cliFixture()
const SERVICE = 'invoices.service'
const TIMER = 'invoices.timer'
const service = exampleText(`systemd/${SERVICE}`)
const setting = (name: string) => new RegExp(`^${name}=(.*)$`, 'm').exec(service.replaceAll('\\\n', ' '))?.[1] ?? ''
const seconds = (text: string | undefined) => Number(/^(\d+)s$/.exec(text ?? '')?.[1])

test('systemd-analyze accepts the units', { ...privileged, ...needsCommands('systemd-analyze') }, async () => {
  const host = new ExampleHost(cli, 'verify')
  for (const name of [SERVICE, TIMER]) copyFileSync(example(`systemd/${name}`), host.path(name))
  const verify = () => host.start(`cd "$D" && systemd-analyze verify --man=no ./${SERVICE} ./${TIMER}`).ended
  const { code, stdout, stderr } = await verify()
  assert.deepEqual([code, stdout, stderr], [0, '', ''])

  // Control: an unknown setting and a missing command are reported.
  host.write(SERVICE, service.replace('\nKillMode=', '\nKillModus='))
  assert.match((await verify()).stderr, /Unknown key.*'KillModus'/)
  host.write(SERVICE, service.replace('/usr/local/bin/holdfast', '/usr/local/bin/hold'))
  assert.match((await verify()).stderr, /hold is not executable/)
})

test('TimeoutStopSec is at least --grace', () => {
  const grace = seconds(/--grace (\S+)/.exec(setting('ExecStart'))?.[1])
  assert.ok(grace > 0 && seconds(setting('TimeoutStopSec')) >= grace)
})

describe('the command of the service', privileged, () => {
  // Without quotes or variables, the shell splits the command as systemd does.
  const command = setting('ExecStart')
  assert.match(command, /^[\w/.: -]+$/)
  const start = (host: ExampleHost) =>
    host.start(
      'exec env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin HOME="$HOME" ' +
        `${setting('Environment')} ${command}`,
    )
  /** Installs a job that logs signals and exits with 3 once the file `go` exists. */
  const host = (name: string) => {
    const made = new ExampleHost(cli, name)
    made.command('send-invoices', `exec "${made.node}" "$D/job.mjs" "$D"`)
    made.write(
      'job.mjs',
      `import { appendFileSync, existsSync } from 'node:fs'
const directory = process.argv[2]
const note = (text) => appendFileSync(directory + '/log', text + '\\n')
process.on('SIGTERM', () => note('TERM'))
process.on('SIGUSR1', () => note('USR1'))
setInterval(() => existsSync(directory + '/go') && process.exit(3), 10)
note('up')
`,
    )
    return made
  }
  const count = (on: ExampleHost, line: string) =>
    on
      .text('log')
      .split('\n')
      .filter((each) => each === line).length
  const up = (on: ExampleHost) => eventually('the job is up', () => count(on, 'up') > 0, 15_000)

  test("returns the job's exit code, and a concurrent run is skipped successfully", async () => {
    const on = host('runs')
    const first = start(on)
    await up(on)
    const second = await start(on).ended
    assert.equal(second.code, 75)
    assert.match(second.stderr, /"invoices" is held by invoices\.service/)
    assert.ok(setting('SuccessExitStatus').split(' ').includes('75'))
    on.write('go', '')
    assert.equal((await first.ended).code, 3)
  })

  test('a lost lease is a failure', async () => {
    const on = host('lost')
    const running = start(on)
    await up(on)
    const revoked = await cli.run(['revoke', '--store', on.store, '--force', '--yes', 'invoices'])
    assert.equal(revoked.code, 0, revoked.stderr)
    assert.equal((await running.ended).code, 76)
    assert.ok(!setting('SuccessExitStatus').split(' ').includes('76'))
  })

  for (const [mode, times] of [
    ['mixed', 1],
    ['control-group', 2],
  ] as const) {
    test(`stopped with KillMode=${mode}, the job gets TERM ${times === 1 ? 'once' : 'twice'}`, async () => {
      const on = host(mode)
      const running = start(on)
      await up(on)
      const { holdfast, job } = await processes(running.pid)
      process.kill(holdfast, 'SIGTERM')
      await eventually('TERM', () => count(on, 'TERM') === 1)
      if (mode === 'control-group') process.kill(job, 'SIGTERM')
      await eventually(`TERM ${times}`, () => count(on, 'TERM') === times)
      // Signals are forwarded in order, so any duplicate TERM arrives before this one.
      process.kill(holdfast, 'SIGUSR1')
      await eventually('USR1', () => count(on, 'USR1') === 1)
      assert.equal(count(on, 'TERM'), times)
      on.write('go', '')
      assert.equal((await running.ended).code, 3)
      assert.ok(![holdfast, job].some(alive))
      const shown = await cli.run(['show', '--store', on.store, 'invoices'])
      assert.equal(shown.code, 1, 'the lease was released')
    })
  }

  test('the unit sets KillMode=mixed', () => assert.equal(setting('KillMode'), 'mixed'))
})

/** Returns the host PIDs of holdfast, the child of `unshare`, and of its job. */
async function processes(unshare: number): Promise<{ holdfast: number; job: number }> {
  const childrenOf = (pid: number) =>
    readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').split(' ').filter(Boolean).map(Number)
  const holdfast = childrenOf(unshare)[0] ?? 0
  const isJob = (pid: number) => readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes('job.mjs')
  return { holdfast, job: childrenOf(holdfast).find(isJob) ?? 0 }
}
