import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'

export interface Ended {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
  readonly stdout: string
  readonly stderr: string
}

/** Runs a built module of this project in a process of its own; `onStarted` gets hold of it, to send signals. */
export function runChild(
  module: URL,
  args: readonly string[] = [],
  options: { readonly flags?: readonly string[]; readonly onStderr?: (child: ChildProcess, text: string) => void } = {},
): Promise<Ended> {
  const child = spawn(process.execPath, [...(options.flags ?? []), fileURLToPath(module), ...args], {
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  let stdout = ''
  let stderr = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    stdout += text
  })
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    stderr += text
    options.onStderr?.(child, text)
  })
  return new Promise((resolve, reject) => {
    child.on('error', reject)
    child.on('close', (code, signal) => resolve({ code, signal, stdout, stderr }))
  })
}

/** The first thing that it says. @throws when it ends without a word: who waits for that would wait for ever. */
export async function firstOutput(child: ChildProcess): Promise<string> {
  const over = new AbortController()
  const ended = once(child, 'exit', over).then(([code]) => Promise.reject(new Error(`it ended with ${code}, silently`)))
  try {
    const [said] = await Promise.race([once(child.stdout ?? child, 'data'), ended])
    return String(said)
  } finally {
    ended.catch(() => {})
    over.abort()
  }
}
