/** `holdfast run` on Bun and Deno. */

import assert from 'node:assert/strict'
import { constants, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { alive, type CliFixture, eventually, isolatedTest, START_MS } from '../../support/cli/fixture.js'
import { establishedPostgres } from '../../support/servers/postgres.js'
import { establishedRedis } from '../../support/servers/redis.js'
import { withRaw } from '../../support/sqlite/raw.js'
import { BUN, DENO, LIMITED_DENO, NODE, Project, type Runtime } from './project.js'

const project = new Project()
const [redis, postgres] = await Promise.all([establishedRedis(), establishedPostgres()])
after(() => Promise.all([redis.end(), postgres.end()]))

const SESSION_LOCKS = `${postgres.url()}?locks=session`
const TTL_MS = 6_000
let keys = 0

const childrenOf = (pid: number) =>
  readFileSync(`/proc/${pid}/task/${pid}/children`, 'latin1').trim().split(' ').map(Number)

/** Starts a command that ignores TERM, and a successor that reports whether that command is still running. */
async function startJob(cli: CliFixture, runtime: Runtime, url: string, ttlMs = TTL_MS) {
  const run = ['run', '--store', url, '--ttl', `${ttlMs}ms`, `key-${keys++}`, '--', 'sh', '-c']
  const holder = project.holdfast(cli, runtime, [...run, "trap '' TERM; echo pid $$; exec sleep 300"])
  const command = Number((await holder.waitForOutput(/^pid (\d+)\n/m))[1])
  const helpers = childrenOf(holder.pid).filter((pid) => pid !== command)
  for (const pid of helpers) cli.track(pid)
  const report = `if grep -qs '^State:.[^ZX]' /proc/${command}/status; then echo running; else echo dead; fi`
  const successor = async () => (await project.holdfast(cli, NODE, [...run, report]).ended).stdout
  const isShell = (pid: number) => readFileSync(`/proc/${pid}/cmdline`, 'latin1').startsWith('/bin/sh')
  const watchdog = helpers.find((pid) => !isShell(pid))
  assert.ok(watchdog, holder.stderr())
  return { holder, command, watchdog, successor }
}

describe('holdfast run', { concurrency: 3 }, () => {
  for (const runtime of [BUN, DENO, LIMITED_DENO]) {
    /** Returns what follows the warning that only a runtime without access to `/proc` must give. */
    const afterWarning = (stderr: string): string => {
      if (runtime !== LIMITED_DENO) return stderr
      const warning = /^holdfast: warning: .*--allow-all.*\[HOLDFAST_NO_PROC]\n/
      assert.match(stderr, warning)
      return stderr.replace(warning, '')
    }

    isolatedTest(`${runtime.name}: passes input, output and the exit code`, async (cli) => {
      const args = ['run', 'nightly', '--wait', '5m', '--']
      const { code, stdout, stderr } = await project.holdfast(cli, runtime, [...args, 'cat'], { input: 'text' }).ended
      assert.deepEqual([code, stdout, afterWarning(stderr)], [0, 'text', ''])
      assert.equal((await project.holdfast(cli, runtime, [...args, 'sh', '-c', 'exit 7']).ended).code, 7)
      assert.equal((await project.holdfast(cli, runtime, [...args, 'no-such-command']).ended).code, 127)
    })

    isolatedTest(`${runtime.name}: the command of a stopped holdfast is dead before the next holder`, async (cli) => {
      const { holder, command, watchdog, successor } = await startJob(cli, runtime, redis.url())
      // The replacement is younger than holdfast, like the watchdog of a run that has waited for its key.
      await sleep(TTL_MS)
      process.kill(watchdog, 'SIGKILL')
      await sleep(TTL_MS)
      assert.ok(alive(command), holder.stderr())
      holder.process.kill('SIGSTOP')
      assert.equal(await successor(), 'dead\n')
      holder.process.kill('SIGCONT')
      assert.equal((await holder.ended).code, 76, holder.stderr())
    })

    isolatedTest(`${runtime.name}: the backup acts if holdfast and the watchdog are killed`, async (cli) => {
      const { holder, watchdog, successor } = await startJob(cli, runtime, 'sqlite:leases.db', 8_000)
      // A later renewal shows that holdfast has finished starting the command and informing its helpers.
      const rows = () =>
        withRaw(join(cli.directory, 'leases.db'), (raw) =>
          JSON.stringify(raw.prepare('SELECT expires FROM holdfast_leases').all()),
        )
      const before = rows()
      await eventually('the lease is renewed', () => rows() !== before, START_MS, 100)
      holder.process.kill('SIGSTOP')
      process.kill(watchdog, 'SIGKILL')
      holder.process.kill('SIGKILL')
      assert.equal(await successor(), 'dead\n')
      assert.match(
        afterWarning((await holder.ended).stderr),
        /^holdfast: holdfast \(pid \d+\) exited unexpectedly; [^\n]+\n$/,
      )
    })
  }

  isolatedTest(`${LIMITED_DENO.name}: warns that the watchdog cannot keep a session lock`, async (cli) => {
    const args = ['run', '--store', SESSION_LOCKS, 'warning', '--', 'true']
    const { code, stderr } = await project.holdfast(cli, LIMITED_DENO, args).ended
    assert.equal(code, 0, stderr)
    assert.match(stderr, /cannot pass the store's connection to the watchdog/)
  })

  for (const runtime of [BUN, DENO]) {
    isolatedTest(`${runtime.name}: a command that kills holdfast at once does not survive it`, async (cli) => {
      const args = ['run', 'k', '--', 'sh', '-c', 'kill -9 $PPID; echo pid $$; exec sleep 300']
      const holder = project.holdfast(cli, runtime, args)
      await holder.waitForOutput(/exited unexpectedly/)
      // The command may die before it prints its ID, but it keeps the output open for as long as it lives.
      await eventually('the command is dead', () => holder.process.stdout.readableEnded)
    })

    isolatedTest(`${runtime.name}: the connection that the watchdog inherits stays non-blocking`, async (cli) => {
      const { holder, watchdog } = await startJob(cli, runtime, SESSION_LOCKS, 30_000)
      const flags = /^flags:\s*(\d+)/m.exec(readFileSync(`/proc/${watchdog}/fdinfo/4`, 'latin1'))?.[1] ?? ''
      assert.ok(Number.parseInt(flags, 8) & constants.O_NONBLOCK, flags)
      assert.equal(holder.stderr(), '')
    })

    isolatedTest(
      `${runtime.name}: a session lock outlasts a killed holdfast until the command is dead`,
      async (cli) => {
        const { holder, command, watchdog, successor } = await startJob(cli, runtime, SESSION_LOCKS, 30_000)
        process.kill(watchdog, 'SIGSTOP')
        holder.process.kill('SIGKILL')
        const verdict = successor()
        await Promise.race([verdict, sleep(3_000)])
        assert.ok(alive(command))
        process.kill(watchdog, 'SIGCONT')
        assert.equal(await verdict, 'dead\n')
        await eventually('the watchdog exits', () => !alive(watchdog))
      },
    )
  }
})
