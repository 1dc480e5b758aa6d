/** Runs the step in `examples/github-actions.yml` as a runner would: with `bash -e` and npm. */
import assert from 'node:assert/strict'
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { connect } from '../../../src/connect/index.js'
import { exampleText, parseYaml, withYaml } from '../../support/cli/example-host.js'
import { alive, cliFixture, eventually, MAIN } from '../../support/cli/fixture.js'

interface Workflow {
  readonly jobs: {
    readonly deploy: {
      readonly 'timeout-minutes': number
      readonly steps: readonly {
        readonly name?: string
        readonly run?: string
        readonly env?: Record<string, string>
      }[]
    }
  }
}

const cli = cliFixture()
const root = fileURLToPath(new URL('../../../..', import.meta.url))

/** Simulates a checkout after `npm ci`, with `migrate` as its migration script. */
function checkout(name: string, migrate: string) {
  const directory = join(cli.directory, name)
  mkdirSync(join(directory, 'node_modules/.bin'), { recursive: true })
  symlinkSync(root, join(directory, 'node_modules/holdfast'))
  symlinkSync(MAIN, join(directory, 'node_modules/.bin/holdfast'))
  writeFileSync(join(directory, 'package.json'), JSON.stringify({ name, scripts: { migrate: 'sh migrate.sh' } }))
  writeFileSync(join(directory, 'migrate.sh'), migrate)
  return { directory, store: `sqlite:${join(directory, 'leases.db')}` }
}

describe('the GitHub Actions step', { ...withYaml, concurrency: 2 }, () => {
  const workflow = parseYaml(exampleText('github-actions.yml')) as Workflow
  const { steps, ...job } = workflow.jobs.deploy
  const step = steps.find(({ name }) => name?.startsWith('Migrate'))
  assert.ok(step?.run && step.env)
  const { run, env } = step

  function start(directory: string, secret: string) {
    assert.deepEqual(env, { HOLDFAST_STORE: '${{ secrets.HOLDFAST_STORE }}' })
    const script = join(directory, 'step.sh')
    writeFileSync(script, run)
    const given = { HOLDFAST_STORE: secret, GITHUB_REPOSITORY: 'acme/shop', GITHUB_RUN_ID: '42', CI: 'true' }
    return cli.spawn('bash', ['-e', script], { cwd: directory, env: { ...given, npm_config_update_notifier: 'false' } })
  }

  test('the job timeout exceeds --wait', () => {
    const wait = Number(/--wait (\d+)m/.exec(run)?.[1])
    assert.ok(job['timeout-minutes'] > wait)
  })

  test('migrates under the lease, with the repository and the run as its label', async () => {
    const { directory, store } = checkout('migrates', 'holdfast ls --json')
    const { code, stdout, stderr } = await start(directory, store).ended
    assert.equal(code, 0, stderr)
    assert.match(stdout, /"key": ?"migrate:production"/)
    assert.match(stdout, /"label": ?"acme\/shop run 42"/)
    assert.equal((await cli.run(['show', '--store', store, 'migrate:production'])).code, 1)
  })

  test('a migration that fails fails the step, with its own code and no annotation', async () => {
    const { directory, store } = checkout('fails', 'exit 3')
    const { code, stdout } = await start(directory, store).ended
    assert.equal(code, 3)
    assert.doesNotMatch(stdout, /::error/)
  })

  test('a lost lease stops the migration and adds an annotation', async () => {
    const { directory, store } = checkout('lost', 'echo up; sleep 300; echo done')
    const running = start(directory, store)
    await running.waitForOutput(/^up$/m)
    const revoked = await cli.run(['revoke', '--store', store, '--force', '--yes', 'migrate:production'])
    assert.equal(revoked.code, 0, revoked.stderr)
    const { code, stdout } = await running.ended
    assert.equal(code, 76)
    assert.match(stdout, /^::error::The lease was lost/m)
    assert.doesNotMatch(stdout, /^done$/m)
  })

  // To cancel a run, GitHub sends INT and later TERM, both only to the step's shell.
  for (const signal of ['SIGINT', 'SIGTERM'] as const) {
    test(`after ${signal}, a waiting migration does not start`, async () => {
      const { directory, store } = checkout(`waiting-${signal}`, 'echo migrated')
      await using leases = await connect(store)
      const running = await leases.run('migrate:production', { label: 'rival' }, async () => {
        const waiting = start(directory, store)
        await waiting.waitForOutput(/rival/)
        waiting.process.kill(signal)
        await eventually('the step has ended', () => !alive(waiting.pid))
        return waiting
      })
      const { code, stdout } = await running.ended
      assert.deepEqual([code, stdout], [130, ''])
    })

    test(`after ${signal}, a running migration is told to stop, and the key is released`, async () => {
      const migrate = "trap 'echo stopping; exit 1' INT; sh -c 'echo up; exec sleep 30'"
      const { directory, store } = checkout(`running-${signal}`, migrate)
      const running = start(directory, store)
      await running.waitForOutput(/^up$/m)
      running.process.kill(signal)
      const { code, stdout } = await running.ended
      assert.match(stdout, /^stopping$/m)
      assert.equal(code, 130)
      assert.equal((await cli.run(['show', '--store', store, 'migrate:production'])).code, 1)
    })
  }

  test('a migration that stops slowly keeps the lease until it has ended', async () => {
    const program =
      "for (const name of ['SIGINT', 'SIGTERM']) process.on(name, () => setTimeout(process.exit, 2000)); " +
      "console.log('pid', String(process.pid)); setTimeout(() => {}, 30000)"
    const { directory, store } = checkout('slow', `node -e "${program}"`)
    await using leases = await connect(store)
    const running = start(directory, store)
    const [, pid] = await running.waitForOutput(/^pid (\d+)$/m)
    running.process.kill('SIGINT')
    assert.equal(await leases.run('migrate:production', { waitMs: 20_000 }, () => alive(Number(pid))), false)
    assert.equal((await running.ended).code, 130)
  })

  for (const [what, secret] of [
    ['with an unknown store scheme', 'unknown:store'],
    ['that is missing, and therefore empty,', ''],
  ] as const) {
    test(`a secret ${what} fails the step, and nothing is migrated`, async () => {
      const { directory } = checkout(`secret-${secret.length}`, 'echo migrated')
      const { code, stdout } = await start(directory, secret).ended
      assert.deepEqual([code, stdout], [64, ''])
    })
  }
})
