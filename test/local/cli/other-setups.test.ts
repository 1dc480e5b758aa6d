/** Installations and systems that differ from npm on Linux. macOS is imitated by withholding the start time. */
import assert from 'node:assert/strict'
import { cpSync, mkdirSync, readFileSync, renameSync, statSync, symlinkSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { ProcessTree } from '../../../src/cli/process/tree.js'
import { alive, eventually, isolatedLinuxTest, isolatedTest, MAIN, pidsIn } from '../../support/cli/fixture.js'
import { listHelpers } from '../../support/cli/run-losses.js'

const ROOT = join(dirname(MAIN), '../../..')
const stderrOf = (pid) => statSync(`/proc/${pid}/fd/2`, { throwIfNoEntry: false })?.ino

test("Yarn Plug'n'Play is asked to unpack the package, because the watchdog needs plain files", () => {
  assert.equal(JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')).preferUnplugged, true)
})

isolatedLinuxTest('run says once that its watchdog cannot start, and keeps trying', async (cli) => {
  const copy = join(cli.directory, 'package')
  const programs = join(copy, 'dist/bundle/cli')
  mkdirSync(copy)
  cpSync(join(ROOT, 'dist/bundle'), join(copy, 'dist/bundle'), { recursive: true })
  for (const name of ['package.json', 'node_modules']) symlinkSync(join(ROOT, name), join(copy, name))
  renameSync(join(programs, 'watchdog-main.js'), join(programs, 'hidden'))
  const args = [join(programs, 'main.js'), 'run', '--ttl', '1m', 'k', '-c', 'echo pid $$; exec sleep 300']
  const run = cli.spawn(process.execPath, args)
  await run.waitForOutput(/could not start the watchdog .*exited with code 1.*the command can outlive its lease/)
  await run.waitForOutput(/^pid/)
  renameSync(join(programs, 'hidden'), join(programs, 'watchdog-main.js'))
  // The replacements of a crashed watchdog have no stderr until one of them has replied.
  await eventually('a watchdog has started', () => {
    const helpers = listHelpers(run.pid)
    return helpers.length === 2 && helpers.every(({ pid }) => stderrOf(pid) === stderrOf(run.pid))
  })
  run.process.kill('SIGKILL')
  const { stderr } = await run.ended
  assert.equal(stderr.match(/could not start|code: 'MODULE_NOT_FOUND'/g)?.length, 2, stderr)
  assert.match(stderr, /sent SIGKILL to its command/)
})

isolatedTest('without /proc or a process group, descendants are found with ps', async (cli) => {
  const script = `echo pid $$; sleep 300 & echo pid $!; sh -c 'trap "" TERM; sleep 300 & echo pid $!; wait' & wait`
  const [command, bystander] = [cli.spawn('sh', ['-c', script]), cli.spawn('sleep', ['300'])]
  await eventually('the processes have started', () => pidsIn(command.stdout()).length === 3)
  const tree = new ProcessTree({ pid: command.pid, started: null, cookie: 'c', ownGroup: false, cgroup: null })
  tree.terminate()
  await command.exited
  tree.commandEnded()
  await eventually(
    'only the orphan that ignores TERM is left',
    () => pidsIn(command.stdout()).filter(alive).length === 1,
  )
  assert.equal(tree.scan().isGone, false)
  tree.kill()
  await command.ended
  await eventually('the tree is gone', () => tree.scan().isGone)
  assert.ok(alive(bystander.pid))
})
