import assert from 'node:assert/strict'
import { mkdirSync, readFileSync, renameSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { isolatedTest } from '../../support/cli/fixture.js'
import { crontabDueNow } from '../../support/cli/jobs.js'

isolatedTest('settings apply to one job, and output comes in whole lines', async (cli) => {
  const tab = join(cli.directory, 'tab')
  mkdirSync(join(cli.directory, 'app/sub'), { recursive: true })
  const plain = 'printf "in "; sleep 2; pwd; printf last; exit 3'
  await crontabDueNow(cli, { retried: 'pwd; [ $HOLDFAST_ATTEMPT = 2 ]', limited: 'sleep 300', astray: 'true', plain })
  const settings = { retried: 'retries=1 chdir=sub', limited: 'max-hold=1s', astray: 'chdir=missing', plain: '' }
  writeFileSync(
    tab,
    readFileSync(tab, 'utf8').replace(/# name: (\w+)/g, (line, key) => `${line}\n# holdfast: ${settings[key]}`),
  )
  const replica = cli.start(['cron', '--file=tab', '--chdir=app', '--prefix-output'])
  for (const pattern of [
    /"retried" .*attempt 2 of 2\) succeeded/,
    /"limited" .* lost its lease/,
    /"astray" .* failed with exit code/,
    /"plain" .* failed with exit code 3 .*the next run/,
    /^\[retried\] \/.*\/app\/sub$/m,
    /^\[plain\] in \/.*\/app$/m,
    /^\[plain\] last\n/m,
  ])
    await replica.waitForOutput(pattern)
})

isolatedTest("--watch follows a ConfigMap's links, and @reboot runs only at startup", async (cli) => {
  const at = (name: string) => join(cli.directory, name)
  const publish = (version: string, line: string) => {
    mkdirSync(at(version))
    writeFileSync(at(`${version}/tab`), `@reboot cat %booted\n${line}`)
    symlinkSync(version, at('next'))
    renameSync(at('next'), at('..data'))
  }
  publish('one', '')
  symlinkSync('..data/tab', at('tab'))
  const replica = cli.start(['cron', '--file=tab', '--watch'])
  await replica.waitForOutput(/the @reboot job .* succeeded/)
  publish('two', 'wrong')
  await replica.waitForOutput(/keeps the previous jobs/)
  publish('three', '@yearly true')
  await replica.waitForOutput(/reloaded tab: 1 added/)
  replica.process.kill('SIGTERM')
  assert.equal((await replica.ended).code, 0)
  assert.equal(replica.stdout(), 'booted\n')
})
