/** Sets up an application from the tarball, and checks its replicas. */
import assert from 'node:assert/strict'
import { cpSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { connect } from '../../../src/connect/index.js'
import { eventually, type Running } from '../cli/fixture.js'
import { ROOT, run } from '../host/packaging.js'

export async function unpack(tarball: string, project: string): Promise<void> {
  const home = join(project, 'node_modules/holdfast')
  mkdirSync(home, { recursive: true })
  await run('tar', ['xzf', tarball, '--strip-components=1'], home)
  cpSync(join(ROOT, 'node_modules/croner'), join(project, 'node_modules/croner'), {
    recursive: true,
    dereference: true,
  })
}

const PERIOD_MS = 2_000
const timesOf = (replica: Running, event: string) =>
  [...replica.stdout().matchAll(new RegExp(`^${event} (\\S+)\n`, 'gm'))].map(([, time]) => Date.parse(time))

/** Lets two replicas share the job `report`, and then signals each as it starts a run. */
export async function assertSharedAndDrained(replicas: readonly Running[], url: string): Promise<void> {
  const starts = () => replicas.flatMap((replica) => timesOf(replica, 'start')).sort()
  const earlier = starts().length
  await eventually('two runs', () => starts().length >= earlier + 2)
  await Promise.all(
    replicas.map(async (replica, index) => {
      await replica.waitForOutput(new RegExp(`(?:^start [^]*?){${timesOf(replica, 'start').length + 1}}`, 'm'))
      replica.process.kill(index === 0 ? 'SIGTERM' : 'SIGINT')
      const { stdout, stderr } = await replica.ended
      assert.deepEqual(timesOf(replica, 'end'), timesOf(replica, 'start'))
      assert.doesNotMatch(stdout + stderr, /error/i)
    }),
  )
  const times = starts()
  assert.deepEqual(times, [...new Set(times)])
  // A stalled machine can miss a time, but a replica must then say so.
  if (!replicas.some((replica) => /SCHEDULE_MISSED/.test(replica.stdout() + replica.stderr())))
    assert.equal(times.at(-1) - times[0], (times.length - 1) * PERIOD_MS)
  await using leases = await connect(url)
  assert.equal(await leases.inspect('report'), null)
  const { runs } = await leases.history('report')
  assert.deepEqual([...new Set(runs.map(({ outcome }) => outcome).filter((each) => each !== 'missed'))], ['succeeded'])
}
