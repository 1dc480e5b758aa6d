/** CLI scenarios shared by the integration tests of several stores. */
import assert from 'node:assert/strict'
import { type CliFixture, eventually, PROCESS_TREE, pidsIn, START_MS } from './fixture.js'

type Env = { readonly HOLDFAST_STORE: string }

/** Exercises run, ls, show, revoke and doctor, and returns doctor's output. `options` are passed to each `run`. */
export async function exerciseCommands(cli: CliFixture, env: Env, options: readonly string[] = []): Promise<string> {
  const run = (...args: string[]) => cli.start(['run', ...options, ...args], { env })
  const holder = run(
    '--quiet',
    '--label',
    'the holder',
    'job',
    '--',
    'sh',
    '-c',
    'echo "fence $HOLDFAST_FENCE"; exec sleep 60',
  )
  const [, fence] = await holder.waitForOutput(/fence (\d+)/)
  const waiter = run('job', '--', 'echo', 'waiter ran')
  await waiter.waitForOutput(/"job" is held by the holder .*; waiting/)
  const shown = JSON.parse((await cli.run(['show', '--json', 'job'], { env })).stdout)
  assert.deepEqual([shown.key, shown.state, shown.label, shown.fence], ['job', 'held', 'the holder', fence])
  assert.equal(shown.waiters.length, 1)
  const listed = JSON.parse((await cli.run(['ls', '--json'], { env })).stdout) as { key: string }[]
  assert.deepEqual(
    listed.map(({ key }) => key),
    ['job'],
  )
  const refused = await run('-n', 'job', '--', 'true').ended
  assert.equal(refused.code, 75, refused.stderr)
  assert.match(refused.stderr, /"job" is held by the holder/)
  assert.equal((await cli.run(['revoke', 'job'], { env })).code, 0)
  assert.equal(await holder.exited, 76)
  assert.equal((await waiter.ended).stdout, 'waiter ran\n')
  assert.equal((await cli.run(['show', 'job'], { env })).code, 1)
  const doctor = await cli.run(['doctor'], { env })
  assert.equal(doctor.code, 0, doctor.stderr)
  return doctor.stdout
}

/** Returns a shell script that prints "alive" for each process that exists and is not a zombie. */
export const listAliveScript = (pids: readonly number[]): string =>
  `for pid in ${pids.join(' ')}; do grep -qs 'State:.*[^ZX] (' /proc/$pid/status && echo alive; done; echo done`

/** Kills holdfast and asserts that its command's process tree is dead before the next holder starts. */
export async function assertKillStopsCommand(cli: CliFixture, env: Env, options: readonly string[]): Promise<void> {
  const holder = cli.start(['run', ...options, 'family', '--', 'sh', '-c', PROCESS_TREE], { env })
  await eventually('the process tree has started', () => pidsIn(holder.stdout()).length === 4, START_MS)
  const living = listAliveScript(pidsIn(holder.stdout()))
  const next = cli.start(['run', ...options, 'family', '--', 'sh', '-c', living], { env })
  await eventually('it waits', () => /waiting/.test(next.stderr()), START_MS)
  holder.process.kill('SIGKILL')
  assert.equal((await next.ended).stdout, 'done\n')
  await holder.ended
}

/** Acquires, renews and releases a lease in separate processes, with the same variables throughout. */
export async function exerciseDetachedLease(cli: CliFixture, storeEnv: NodeJS.ProcessEnv): Promise<void> {
  let env = storeEnv
  const json = async (expected: number, ...args: string[]) => {
    const { code, stdout, stderr } = await cli.run([...args, '--json', 'detached'], { env })
    assert.equal(code, expected, `${args[0]}: ${stderr}`)
    return JSON.parse(stdout)
  }
  const { owner, fence } = await json(0, 'acquire', '--ttl', '20s', '--label', 'deploy')
  env = { ...env, HOLDFAST_OWNER: owner, HOLDFAST_FENCE: fence }
  for (let i = 0; i < 2; i++) assert.equal((await json(0, 'renew')).outcome, 'renewed')
  assert.equal((await json(0, 'leader')).label, 'deploy')
  assert.equal((await json(0, 'release')).outcome, 'released')
  assert.equal(await json(1, 'leader'), null)
}
