/** Starts and controls `actor.ts` child processes, optionally in other namespaces or as other users. */

import { type ChildProcess, spawn } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import type {
  AcquireOutcome,
  Claim,
  ClaimRef,
  HeldRef,
  Holding,
  Key,
  Probe,
  ReleaseOutcome,
  RenewOutcome,
} from '../../../src/store.js'
import { plainClaim } from '../claims.js'
import { decode, encode } from './codec.js'

export interface Hold {
  readonly from: number
  readonly to: number
  readonly fence: bigint
}

/** The host clock times at which the successful request was sent and its response arrived. */
export interface Grant {
  readonly fence: bigint
  readonly sentAt: number
  readonly at: number
}

export interface ActorOptions {
  /** A command that runs the actor, such as `['unshare', '--pid', '--fork']`. */
  readonly through?: readonly string[]
  /** Shell commands to run before the actor starts, such as mounts. */
  readonly before?: string
  readonly env?: Record<string, string>
}

const actorPath = fileURLToPath(new URL('./actor.js', import.meta.url))

export class Actor {
  readonly process: ChildProcess
  readonly #waiting = new Map<number, { resolve(value: never): void; reject(error: unknown): void }>()
  #ids = 0
  #stderr = ''

  constructor(path: string, { through = [], before, env = {} }: ActorOptions = {}) {
    const node = [process.execPath, actorPath, path]
    const run = before === undefined ? node : ['sh', '-ec', `${before}\nexec "$@"`, 'sh', ...node]
    const [command = '', ...args] = [...through, ...run]
    this.process = spawn(command, args, { stdio: ['pipe', 'pipe', 'pipe'], env: { ...process.env, ...env } })
    const { stdout, stderr } = this.process
    if (stdout) createInterface({ input: stdout }).on('line', (line) => this.#onResponse(line))
    stderr?.setEncoding('utf8').on('data', (text: string) => {
      this.#stderr += text
    })
    this.process.stdin?.on('error', () => {})
    this.process.once('close', () => {
      for (const { reject } of this.#waiting.values()) reject(new Error(`the actor ended: ${this.#stderr}`))
      this.#waiting.clear()
    })
  }

  async ready(): Promise<this> {
    await new Promise<string>((resolve, reject) => this.#waiting.set(0, { resolve, reject }))
    return this
  }

  acquire = (claim: Claim): Promise<AcquireOutcome> => this.#request('acquire', claim)
  renew = (held: HeldRef): Promise<RenewOutcome> => this.#request('renew', held)
  release = (ref: ClaimRef, keepMs = 0): Promise<ReleaseOutcome> => this.#request('release', ref, keepMs)
  revoke = (key: Key, force: boolean): Promise<{ kind: string }> => this.#request('revoke', key, force)
  inspect = (key: Key): Promise<Holding | null> => this.#request('inspect', key)
  probe = (): Promise<Probe> => this.#request('probe')
  about = (): Promise<{ pid: number; identity: string | null; now: number; wall: number }> => this.#request('about')
  obtain = (claim: Claim, hints = true): Promise<Grant> => this.#request('obtain', claim, hints)
  cycles = (claim: Claim, count: number, holdMs = 0): Promise<Hold[]> => this.#request('cycles', claim, count, holdMs)

  sees = (pid: number): Promise<boolean> => this.#request('sees', pid)

  #request<T>(...request: [string, ...unknown[]]): Promise<T> {
    const id = ++this.#ids
    return new Promise<T>((resolve, reject) => {
      this.#waiting.set(id, { resolve, reject })
      this.process.stdin?.write(`${encode([id, ...request])}\n`)
    })
  }

  #onResponse(line: string): void {
    const [id, status, value] = decode(line) as [number, 'ok' | 'error', never]
    const waiting = this.#waiting.get(id)
    this.#waiting.delete(id)
    if (status === 'ok') return waiting?.resolve(value)
    const fields = value as { name: string; message: string; effect?: string }
    waiting?.reject(Object.assign(new Error(fields.message), fields))
  }

  /** Sends a signal. For SIGKILL, also waits for the process to exit. */
  kill(signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    const ended = new Promise<void>((resolve) => {
      if (this.process.exitCode !== null || this.process.signalCode !== null) return resolve()
      if (signal !== 'SIGKILL') resolve()
      this.process.once('close', () => resolve())
    })
    this.process.kill(signal)
    return ended
  }
}

/** Runs a test with a temporary directory and an actor factory, and cleans up both afterwards. */
export async function withSandbox<T>(
  body: (directory: string, actor: (options?: ActorOptions & { path?: string }) => Promise<Actor>) => Promise<T>,
): Promise<T> {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-sqlite-'))
  const actors: Actor[] = []
  try {
    return await body(directory, (options = {}) => {
      const actor = new Actor(options.path ?? join(directory, 'leases.db'), options)
      actors.push(actor)
      return actor.ready()
    })
  } finally {
    await Promise.all(actors.map((actor) => actor.kill()))
    rmSync(directory, { recursive: true, force: true })
  }
}

let owners = 0

/** Builds an acquire request. An actor replaces the default `life: { pids: [] }` with its own PID. */
export const claim = (overrides: Partial<Claim> & { name?: string } = {}): Claim => {
  const { name = 'k', ...rest } = overrides
  const owner = `owner ${process.pid} ${++owners}`
  return plainClaim(owner, { key: { namespace: 'test', name }, life: { pids: [] }, ...rest })
}
