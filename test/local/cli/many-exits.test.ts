import assert from 'node:assert/strict'
import { test } from 'node:test'
import { startCommand } from '../../../src/cli/process/child.js'
import { canSeeProcesses } from '../../../src/cli/process/processes.js'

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
