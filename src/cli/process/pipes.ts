/**
 * Makes real pipes for commands. Those of Node.js are sockets, on which `> /dev/stderr` fails on Linux.
 *
 * A shell starts a pipeline, and this process opens its pipes through `/proc`, which needs no writable directory.
 * Starting a shell takes several milliseconds, so it makes pipes for several runs. Each pipe is used only once.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, constants, fchmodSync, fstatSync, openSync } from 'node:fs'
import type { Readable } from 'node:stream'
import { ENGINE } from '../../runtime/engine.js'
import { systemEnvironment } from '../../runtime/environment.js'
import { within } from '../../util/within.js'
import { attempt, withoutInherited } from './descriptors.js'
import { SHELL } from './shell.js'

/** Other runtimes do not read from a socket that was created from a descriptor. */
export const SUPPORTS_PIPES = ENGINE === 'node' && process.platform === 'linux'
export const PIPES_PER_SHELL = 16
const TIMEOUT_MS = 10_000
/**
 * Each stage prints its directory in `/proc`, and keeps its pipe as descriptor 5 until the shell's input ends. A line
 * is printed even if `/proc` is missing.
 */
const SCRIPT = `trap '' HUP INT QUIT TERM; exec 3>&1 4<&0
hold() { exec 5<&0 <&4 >&3; cd -P /proc/self; pwd; read -r line; }
:${' | hold'.repeat(PIPES_PER_SHELL)}`

export interface Pipe {
  readonly reader: number
  readonly writer: number
}

/** The reading ends of unused pipes. */
const spare: number[] = []
let making: Promise<void> | undefined
let hasSucceeded = false

/** Whether pipes can be made on this host, as far as {@link preparePipes} has found. */
export const hasMadePipes = (): boolean => hasSucceeded

/** The caller must close both ends. Rejects if no pipe can be made. */
export async function openPipe(): Promise<Pipe> {
  while (spare.length === 0) await makePipes()
  const reader = spare.pop() as number
  try {
    // A command that changes its user must still be able to open /dev/stdout. The pipe has no path outside `/proc`.
    attempt(() => fchmodSync(reader, 0o622))
    return { reader, writer: openSync(`/proc/self/fd/${reader}`, constants.O_WRONLY) }
  } catch (error) {
    closeSync(reader)
    throw error
  }
}

/** Makes pipes ahead of the next run. */
export async function preparePipes(): Promise<void> {
  if (SUPPORTS_PIPES && spare.length < 2) await makePipes().catch(() => {})
}

function makePipes(): Promise<void> {
  making ??= runShell().finally(() => {
    making = undefined
  })
  return making
}

async function runShell(): Promise<void> {
  const stdio = withoutInherited(['pipe', 'pipe', 'ignore'] as const)
  const shell = spawn(SHELL, ['-c', SCRIPT], { stdio, cwd: '/', detached: true, env: {} })
  try {
    await once(shell, 'spawn')
    const directories = await within(systemEnvironment().clock, TIMEOUT_MS, readLines(shell.stdout as Readable))
    if (directories?.length !== PIPES_PER_SHELL) throw new Error(`${SHELL} could not start a pipeline`)
    for (const directory of directories) spare.push(openReader(`${directory}/fd/5`))
    hasSucceeded = true
  } finally {
    shell.stdin?.destroy()
    shell.stdout?.destroy()
  }
}

async function readLines(stream: Readable): Promise<string[]> {
  let text = ''
  for await (const chunk of stream) {
    text += chunk
    if (text.split('\n').length > PIPES_PER_SHELL) break
  }
  return text.split('\n').slice(0, -1)
}

function openReader(path: string): number {
  const reader = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK)
  try {
    if (!fstatSync(reader, { bigint: true }).isFIFO()) throw new Error(`the pipes of ${SHELL} are not real pipes`)
    // Node.js's permission model can allow reading alone.
    closeSync(openSync(`/proc/self/fd/${reader}`, constants.O_WRONLY))
    return reader
  } catch (error) {
    closeSync(reader)
    throw error
  }
}
