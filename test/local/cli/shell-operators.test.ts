/** Runs the manual's command lines that contain shell operators, as three hosts would. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { cliFixture, MAIN } from '../../support/cli/fixture.js'
import { ROOT } from '../../support/host/packaging.js'
import { NOT_ON_WINDOWS } from '../../support/host/platform.js'
import { edited, example } from '../../support/repository/manual.js'

const cli = cliFixture()
const COMMAND = 'echo data > file && echo sent'

async function runThreeTimes(line: string): Promise<string[]> {
  // A named slot cannot end between two runs, as a day can.
  const script = `holdfast() { "$NODE" "$MAIN" "$@"; }\n${edited(line, /--once-per 1d/, '--slot today').repeat(3)}`
  const env = { NODE: process.execPath, MAIN, HOLDFAST_STORE: `sqlite:${crypto.randomUUID()}.db` }
  const { stdout, stderr } = await cli.spawn('sh', ['-c', script], { env }).ended
  return [stdout + stderr, readFileSync(join(cli.directory, 'file'), 'utf8')]
}

for (const [name, line] of Object.entries({
  guide: example('guides/running-commands', 'Run once across several hosts', 'sh', 1),
  crontab: readFileSync(join(ROOT, 'examples/crontab'), 'utf8').match(/holdfast run .* -c .*/)[0],
}))
  test(`the ${name} runs the whole line once, which it would not do after --`, NOT_ON_WINDOWS, async () => {
    assert.deepEqual(await runThreeTimes(edited(line, /-c '.*'/, `-c '${COMMAND}'\n`)), ['sent\n', 'data\n'])
    assert.deepEqual(await runThreeTimes(edited(line, /-c '.*'/, `-- ${COMMAND}\n`)), ['sent\n'.repeat(3), ''])
  })
