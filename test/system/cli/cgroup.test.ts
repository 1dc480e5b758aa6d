/** `--cgroup` reaches processes that escape every other form of tracking. */
import assert from 'node:assert/strict'
import { accessSync, constants, existsSync, readFileSync, rmdirSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { alive, cliFixture, eventually, MAIN, pidsIn, START_MS } from '../../support/cli/fixture.js'

const cli = cliFixture()

/** Starts an orphan in a new session with an empty environment. */
const DAEMON = `
import os, time
if os.fork() == 0:
    os.setsid()
    if os.fork() == 0:
        os.execve('/bin/sh', ['sh', '-c', 'echo pid $$; exec sleep 300'], {})
    os._exit(0)
os.wait()
print('pid', os.getpid(), flush=True)
time.sleep(300)
`

/** Returns a writable cgroup directory, or the reason to skip the tests. */
function findParentGroup(): { directory: string } | { skip: string } {
  try {
    const path = /^0::(.*)$/m.exec(readFileSync('/proc/self/cgroup', 'utf8'))?.[1]
    const mount = /^\S+ (\S+) cgroup2 /m.exec(readFileSync('/proc/self/mounts', 'utf8'))?.[1]
    if (path === undefined || mount === undefined) return { skip: 'needs cgroup v2' }
    const directory = join(mount, path)
    accessSync(join(directory, 'cgroup.procs'), constants.W_OK)
    return { directory }
  } catch (error) {
    return { skip: `needs permission to create control groups: ${error}` }
  }
}
const parentGroup = findParentGroup()
const needsCgroups = 'skip' in parentGroup ? { skip: parentGroup.skip } : {}

async function daemon(...options: string[]) {
  const runner = cli.start(['run', '--ttl', '5s', ...options, 'daemon', '--', 'python3', '-c', DAEMON])
  await eventually('both processes have started', () => pidsIn(runner.stdout()).length === 2, START_MS)
  return { runner, pids: pidsIn(runner.stdout()) }
}

const groupDirectory = (group: string) =>
  'directory' in parentGroup ? join(parentGroup.directory, group.split('/').at(-1) ?? '') : ''
const groupOf = (pid: number) => /^0::(.*)$/m.exec(readFileSync(`/proc/${pid}/cgroup`, 'utf8'))?.[1] ?? ''

test('a fully detached process is killed after a loss only with --cgroup', needsCgroups, async () => {
  for (const options of [['--cgroup'], []]) {
    const { runner, pids } = await daemon(...options)
    await cli.run(['revoke', 'daemon'])
    assert.equal(await runner.exited, 76)
    const left = pids.filter(alive)
    assert.equal(left.length, options.length === 0 ? 1 : 0, 'the control: only the group reaches it')
    for (const pid of left) process.kill(pid, 'SIGKILL')
    await runner.ended
  }
})

test('the watchdog kills and removes the group after kill -9 of holdfast', needsCgroups, async () => {
  const { runner, pids } = await daemon('--cgroup')
  const group = groupOf(pids[0] ?? 0)
  assert.match(group, /holdfast-/)
  for (const pid of pids) assert.equal(groupOf(pid), group)
  assert.doesNotMatch(groupOf(runner.pid), /holdfast-/, 'holdfast itself is not in it')
  runner.process.kill('SIGKILL')
  await eventually('all processes are dead', () => pids.every((pid) => !alive(pid)))
  await eventually('the group is gone', () => !existsSync(groupDirectory(group)))
  await runner.ended
})

test('the group is removed unless a daemon remains in it, which is reported', needsCgroups, async () => {
  const gone = await cli.run(['run', '--cgroup', 'short', '--', 'sh', '-c', 'cat /proc/self/cgroup'])
  const [, group = ''] = /^0::(.*)$/m.exec(gone.stdout) ?? []
  assert.match(group, /holdfast-/)
  assert.ok(!existsSync(groupDirectory(group)))
  const left = await cli.run([
    'run',
    '--cgroup',
    'left',
    '--',
    'sh',
    '-c',
    'env -i setsid sleep 300 >/dev/null 2>&1 & echo pid $!',
  ])
  const [pid = Number.NaN] = pidsIn(left.stdout)
  assert.match(left.stderr, new RegExp(`left processes running without the lease: .+\\(pid ${pid}\\)`))
  assert.equal(left.code, 0)
  const kept = groupDirectory(groupOf(pid))
  process.kill(pid, 'SIGKILL')
  await eventually('the group is empty', () => {
    try {
      rmdirSync(kept)
    } catch {}
    return !existsSync(kept)
  })
})

test('the command does not run if control groups are unavailable', needsCgroups, async () => {
  const { code, stderr, stdout } = await cli.spawn('unshare', [
    '--mount',
    'sh',
    '-c',
    'umount -l -a -t cgroup2; exec "$0" "$@"',
    process.execPath,
    MAIN,
    'run',
    '--cgroup',
    'k',
    '--',
    'echo',
    'ran',
  ]).ended
  assert.deepEqual([code, stdout], [64, ''])
  assert.match(stderr, /^holdfast: --cgroup is not available: .+omit the option\n$/)
})

test('leftovers=leave removes the group and keeps its processes', needsCgroups, async () => {
  const script = 'mkdir once || exit 0; cat /proc/self/cgroup; sleep 300 >/dev/null 2>&1 & echo pid $!'
  const replica = cli.start(['cron', '--cgroup', '--leftovers=leave', 'leave', '* * * * * *', '-c', script])
  const [, group, pid] = await replica.waitForOutput(/^0::(.*holdfast-.*)\npid (\d+)/m)
  await replica.waitForOutput(/succeeded/)
  replica.process.kill('SIGTERM')
  await replica.ended
  const seen = [alive(Number(pid)), existsSync(groupDirectory(group))]
  process.kill(Number(pid), 'SIGKILL')
  assert.deepEqual(seen, [true, false], group)
})
