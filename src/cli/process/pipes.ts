/**
 * Makes real pipes for commands. Those of Node.js are sockets, on which `> /dev/stderr` fails on Linux.
 *
 * A shell starts a pipeline, and this process opens its pipes through `/proc`, which needs no writable directory.
 * That takes several milliseconds and a process for each pipe, so a pipe is used again once it has no writer left.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, constants, fchmodSync, fstatSync, openSync } from 'node:fs'
import { Socket } from 'node:net'
import type { Readable } from 'node:stream'
import { ENGINE } from '../../runtime/engine.js'
import { systemEnvironment } from '../../runtime/environment.js'
import { within } from '../../util/within.js'
import { attempt, withoutInherited } from './descriptors.js'
import { SHELL } from './shell.js'

/** Other runtimes do not read from a socket that was created from a descriptor. */
export const SUPPORTS_PIPES = ENGINE === 'node' && process.platform === 'linux'
const PIPES_PER_RUN = 2
/** The most pipes that one shell makes, and that are kept unused. */
const MAX_PIPES = 16
const TIMEOUT_MS = 10_000
/**
 * Each stage that is appended prints its directory in `/proc`, and keeps its pipe as descriptor 5 until the shell's
 * input ends. A line is printed even if `/proc` is missing.
 */
const SCRIPT = `trap '' HUP INT QUIT TERM; exec 3>&1 4<&0
hold() { exec 5<&0 <&4 >&3; cd -P /proc/self; pwd; read -r line; }
:`

export interface Pipe {
  readonly reader: number
  readonly writer: number
}

/** The reading ends of unused pipes. */
const spare: number[] = []
let making: Promise<void> | undefined
let waiting = 0
let hasSucceeded = false

/** Whether pipes can be made on this host, as far as {@link preparePipes} has found. */
export const hasMadePipes = (): boolean => hasSucceeded

/** The caller must close both ends. Rejects if no pipe can be made. */
export async function openPipe(): Promise<Pipe> {
  while (spare.length === 0) {
    waiting++
    await makePipes().finally(() => waiting--)
  }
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

/** Returns a stream that reads from the pipe, and closes its reading end afterwards. */
export const readPipe = ({ reader }: Pipe): Socket =>
  new Socket({ fd: reader, writable: false }).on('end', () => {
    if (spare.length < MAX_PIPES) attempt(() => spare.push(openReader(`/proc/self/fd/${reader}`)))
  })

/** Makes pipes ahead of the first run. */
export async function preparePipes(): Promise<void> {
  if (SUPPORTS_PIPES) await makePipes().catch(() => {})
}

function makePipes(): Promise<void> {
  making ??= runShell(Math.min(Math.max(waiting, PIPES_PER_RUN), MAX_PIPES)).finally(() => {
    making = undefined
  })
  return making
}

async function runShell(count: number): Promise<void> {
  const stdio = withoutInherited(['pipe', 'pipe', 'ignore'] as const)
  const shell = spawn(SHELL, ['-c', SCRIPT + ' | hold'.repeat(count)], { stdio, cwd: '/', detached: true, env: {} })
  try {
    await once(shell, 'spawn')
    const directories = await within(systemEnvironment().clock, TIMEOUT_MS, readLines(shell.stdout as Readable, count))
    if (directories?.length !== count) throw new Error(`${SHELL} could not start a pipeline`)
    for (const directory of directories) spare.push(openReader(`${directory}/fd/5`))
    hasSucceeded = true
  } finally {
    shell.stdin?.destroy()
    shell.stdout?.destroy()
  }
}

async function readLines(stream: Readable, count: number): Promise<string[]> {
  let text = ''
  for await (const chunk of stream) {
    text += chunk
    if (text.split('\n').length > count) break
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
