/** Processes that evade termination are either killed or reported. */
import assert from 'node:assert/strict'
import { statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { alive, cliFixture, eventually, MAIN, pidsIn } from '../../support/cli/fixture.js'
import { privileged } from '../../support/sqlite/hosts.js'

const cli = cliFixture()
const CHAIN = join(cli.directory, 'chain.sh')
// Each process starts the next in a new session and exits, which orphans it.
writeFileSync(CHAIN, '[ $1 -lt 5000 ] || exit\necho . >>$2\nsetsid sh "$0" $(($1 + 1)) $2 &\n')

describe('B213: a chain of short-lived processes is killed', () => {
  for (const [how, chains, revoke] of [
    ['one chain after a revocation', 1, []],
    ['two chains after a forced revocation', 2, ['--force', '--yes']],
  ] as const) {
    test(how, async () => {
      const key = how.replaceAll(' ', '-')
      const files = Array.from({ length: chains }, (_, index) => join(cli.directory, `${key}.${index}`))
      const script = `${files.map((file) => `sh ${CHAIN} 0 ${file}`).join('\n')}\nsleep 300`
      const runner = cli.start(['run', '--ttl', '3s', '--grace', '200ms', key, '--', 'sh', '-c', script])
      const length = (file: string) => statSync(file, { throwIfNoEntry: false })?.size ?? 0
      await eventually('the chains are growing', () => files.every((file) => length(file) > 20))
      assert.equal((await cli.run(['revoke', ...revoke, key])).code, 0)
      assert.equal(await runner.exited, 76)
      const lengths = files.map(length)
      await delay(300)
      assert.deepEqual(files.map(length), lengths, `the chains kept growing: ${runner.stderr()}`)
      assert.ok(
        lengths.every((each) => each < 10_000),
        'they did not end by themselves',
      )
      assert.doesNotMatch(runner.stderr(), /could not kill/)
    })
  }
})

test('an unkillable process is reported by PID and does not block the exit', privileged, async () => {
  // Without CAP_KILL, holdfast cannot signal a command that has changed its user.
  const holdfast = ['--inh-caps=-kill', '--bounding-set=-kill', process.execPath, MAIN]
  const command = ['setpriv', '--reuid', '65534', 'sh', '-c', 'echo pid $$; exec sleep 300']
  const runner = cli.spawn('setpriv', [...holdfast, 'run', '--ttl', '4s', 'k', '--', ...command])
  await runner.waitForOutput(/pid/)
  const [pid = Number.NaN] = pidsIn(runner.stdout())
  assert.equal((await cli.run(['revoke', '--force', '--yes', 'k'])).code, 0)
  assert.equal(await runner.exited, 76)
  assert.ok(alive(pid), 'the process survived')
  assert.match(runner.stderr(), new RegExp(`could not kill [^\\n]*\\(pid ${pid}\\).*no lease`))
  assert.doesNotMatch(runner.stderr(), /all descendants(?! that were found)/)
  process.kill(pid, 'SIGKILL')
  await runner.ended
})
