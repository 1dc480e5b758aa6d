import assert from 'node:assert/strict'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { test } from 'node:test'
import { startCommand } from '../../../src/cli/process/child.js'
import { canSeeProcesses } from '../../../src/cli/process/processes.js'
import { waitForStopping } from '../../../src/cli/run/stopping.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { alive, eventually } from '../../support/cli/fixture.js'

const COMMANDS = 15

test('timers run while commands exit faster than holdfast can scan', { skip: !canSeeProcesses() }, async (t) => {
  const commands = Array.from({ length: COMMANDS }, (_, n) =>
    startCommand(['sleep', '60'], process.env, `exits-${process.pid}-${n}`, null, { isDetached: true }),
  )
  const timersSeen = new Set([0])
  const scannedAfterTimer = []
  for (const [n, { tree }] of commands.entries()) {
    t.after(tree.shareScans())
    // Two more commands exit during each scan, and a timer is due before each of them.
    t.mock.method(tree, 'commandEnded', () => {
      scannedAfterTimer[n] = timersSeen.has(n)
      for (const next of [2 * n + 1, 2 * n + 2]) {
        setTimeout(() => timersSeen.add(next))
        commands[next]?.tree.signalCommand('SIGKILL')
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 30)
      }
    })
  }
  commands[0].tree.signalCommand('SIGKILL')
  await Promise.all(commands.map(({ ended }) => ended))
  assert.deepEqual(scannedAfterTimer, Array(COMMANDS).fill(true))
})

test('programs that outlive their shells and end together share their scans', {
  skip: !canSeeProcesses(),
}, async (t) => {
  const script = `sh -c 'trap : TERM; (trap "" TERM; exec sleep 60) & wait; wait' && true`
  const commands = Array.from({ length: COMMANDS }, (_, n) =>
    startCommand(['sh', '-c', script], process.env, `stops-${process.pid}-${n}`, null, { isDetached: true }),
  )
  const trees = commands.map(({ tree }) => tree)
  for (const tree of trees) t.after(tree.shareScans())
  t.after(() => trees.map((tree) => tree.signal('SIGKILL')))
  const sleepers = () => trees.flatMap((tree) => tree.members()).filter(({ name }) => name === 'sleep')
  await eventually('all programs handle TERM', () => sleepers().length === COMMANDS)
  for (const tree of trees) tree.stop('SIGTERM')
  const results = await Promise.all(commands.map(({ ended }) => ended))
  const signals = { interrupted: AbortSignal.abort(), reloadedAt() {} }
  const scope = { mode: 'cron', signals, environment: systemEnvironment(), say() {} }
  // These are the questions that the end of a run asks.
  const ends = trees.map(async (tree, n) => {
    await waitForStopping(scope, tree, { isWatching: true }, results[n])
    return [tree.hasBackgroundWork(), tree.scan().isGone, tree.leftBehind()]
  })
  const pids = trees.flatMap((tree) => tree.members()).map(({ pid }) => pid)
  for (const tree of trees) tree.signal('SIGKILL')
  while (pids.some(alive)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5)
  const listing = t.mock.method(fs, 'readdirSync')
  syncBuiltinESMExports()
  assert.deepEqual(await Promise.all(ends), Array(COMMANDS).fill([false, true, []]))
  const scans = listing.mock.calls.filter((call) => call.arguments[0] === '/proc').length
  assert.ok(scans >= 2 && scans <= 4, `${scans} scans`)
})
