/** Tests acquire, renew and release. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { cliFixture, MAIN, ONE_LINE } from '../../support/cli/fixture.js'
import { LINUX_ONLY } from '../../support/host/platform.js'

const cli = cliFixture()
const shell = (script: string, env: NodeJS.ProcessEnv = {}) =>
  cli.spawn('sh', ['-c', `holdfast() { "$0" "$MAIN" "$@"; }\n${script}`, process.execPath], { env: { MAIN, ...env } })
    .ended

test('the output is safe for eval with any key, and a failed acquire stops the script', async () => {
  const { code, stdout, stderr } = await shell(
    `lease=$(holdfast acquire --ttl 1m "$KEY") || exit
    eval "$lease"
    trap 'holdfast release "$KEY" && echo released' EXIT
    holdfast renew "$KEY" && holdfast renew --ttl 2m "$KEY" && echo renewed
    lease=$(holdfast acquire -n --ttl 1m "$KEY") || exit
    echo unprotected`,
    { KEY: `it's "$(echo run)"\n; echo run` },
  )
  assert.deepEqual([code, stdout], [75, 'renewed\nreleased\n'], stderr)
})

test('acquire requires --ttl', async () => {
  const { code, stdout, stderr } = await cli.run(['acquire', '--json', 'brief'])
  assert.deepEqual([code, stdout], [64, ''])
  assert.match(stderr, /requires --ttl.*longer than the work, such as --ttl 10m/)
  assert.equal((await cli.run(['show', 'brief'])).code, 1)
})

test('the evaluated output of a failed acquire ends a script, but not an interactive shell', async () => {
  const script = (flags: string) => `eval "$(holdfast acquire ${flags} evaluated)"; echo "went on with $?"`
  for (const [flags, expected] of [
    ['--ttl 5m', [0, 'went on with 0\n']],
    ['--ttl 5m -n', [75, '']],
    ['--unheard-of', [64, '']],
    ['--ttl 5m --store sqlite:missing/leases.db', [69, '']],
  ]) {
    const { code, stdout, stderr } = await shell(script(flags))
    assert.deepEqual([code, stdout], expected, stderr)
  }
  const { stdout: failure } = await cli.run(['acquire', '--ttl=5m', '-n', 'evaluated'])
  const interactive = await cli.spawn('sh', ['-i', '+m', '-c', 'eval "$0"; echo $?', failure]).ended
  assert.equal(interactive.stdout, '75\n')
  writeFileSync(join(cli.directory, 'listing (1)'), '')
  const unquoted = await cli.spawn('sh', ['-c', 'eval $0; echo went on', failure]).ended
  assert.deepEqual([unquoted.code, unquoted.stdout, unquoted.stderr], [75, '', ''])
})

test('a revoked lease can be released but not renewed, and old or wrong variables change nothing', async () => {
  const acquire = async () => JSON.parse((await cli.run(['acquire', '-n', '--ttl', '5m', '--json', 'k'])).stdout)
  const { owner } = await acquire()
  const fails = async (expected: number, message: RegExp, args: string[], env: NodeJS.ProcessEnv = {}) => {
    const { code, stderr } = await cli.run(args, { env: { HOLDFAST_OWNER: owner, ...env } })
    assert.equal(code, expected, stderr)
    assert.match(stderr, ONE_LINE)
    assert.match(stderr, message)
    assert.ok(!stderr.includes(owner.slice(10, 40)))
  }
  await fails(64, /is for "k"/, ['release', 'other'])
  await fails(64, /not a valid token/, ['release', 'k'], { HOLDFAST_OWNER: owner.slice(0, -1) })
  await fails(64, /different leases/, ['release', 'k'], { HOLDFAST_FENCE: '0' })
  await cli.run(['revoke', 'k'])
  await fails(76, /was revoked/, ['renew', 'k'])
  await fails(76, /was revoked/, ['release', 'k'])
  const next = await acquire()
  await fails(76, /is not held/, ['release', 'k'])
  assert.match((await cli.run(['leader', 'k'])).stdout, new RegExp(`\\t${next.fence}\\n$`))
})

test('the lease is released if its token cannot be printed', LINUX_ONLY, async () => {
  const { stdout } = await shell('holdfast acquire --ttl 5m full >/dev/full; echo $?; holdfast show full; echo $?')
  assert.equal(stdout, '74\n1\n')
})
