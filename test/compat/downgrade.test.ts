/** The package is replaced by a release whose watchdog knows only one command, while holdfast runs. */
import assert from 'node:assert/strict'
import { cpSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { describe } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { alive, eventually, isolatedLinuxTest } from '../support/cli/fixture.js'
import { crontabDueNow } from '../support/cli/jobs.js'
import { FAULTS, pidsOf, STUBBORN } from '../support/cli/many-commands.js'
import { killHelper } from '../support/cli/run-losses.js'
import { current, firstReleaseWith } from './versions.js'

const OLD = firstReleaseWith('crontab')

async function startAndDowngrade(cli) {
  const copy = join(cli.directory, 'package')
  const install = ({ root }) => cpSync(join(root, 'dist/bundle'), join(copy, 'dist/bundle'), { recursive: true })
  install(current)
  for (const name of ['package.json', 'node_modules']) symlinkSync(join(current.root, name), join(copy, name))
  await crontabDueNow(cli, { a: STUBBORN, b: STUBBORN, c: STUBBORN })
  const replica = cli.spawn(process.execPath, [join(copy, 'dist/bundle/cli/main.js'), 'cron', '--file=tab'])
  await eventually('all commands run', () => pidsOf(replica).length === 6)
  await delay(1_000)
  install(OLD)
  return replica
}

const allDead = (replica) => eventually('all commands are dead', () => !pidsOf(replica).some(alive), 10_000)

describe('after a downgrade', { concurrency: 2 }, () => {
  isolatedLinuxTest('holdfast kills its commands and exits once it needs a new watchdog', async (cli) => {
    const replica = await startAndDowngrade(cli)
    await killHelper(replica.pid, 'watchdog')
    await allDead(replica)
    const { code, stderr } = await replica.ended
    assert.equal(code, 70)
    assert.match(stderr, /was downgraded while it ran/)
  })

  isolatedLinuxTest('the backup watchdog still kills every command', async (cli) => {
    const replica = await startAndDowngrade(cli)
    await FAULTS['holdfast and the watchdog are killed'](replica.pid)
    await allDead(replica)
  })
})
