import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

export interface Sandbox {
  readonly cwd: string
  readonly env: NodeJS.ProcessEnv
}

/** Runs `work` with a temporary home and lease file. Other variables are kept, because they affect startup time. */
export async function withSandbox(work: (sandbox: Sandbox) => Promise<void> | void): Promise<void> {
  const cwd = mkdtempSync(join(tmpdir(), 'holdfast-bench-'))
  // With these, holdfast would use another store or namespace, or refuse the default file.
  const excluded = /^(?:HOLDFAST_(?:STORE|(?:PARENT_)?NAMESPACE)|CI|DATABASE_URL|REDIS_URL)$/
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !excluded.test(name)))
  try {
    await work({ cwd, env: { ...env, HOME: cwd, XDG_STATE_HOME: cwd } })
  } finally {
    rmSync(cwd, { recursive: true })
  }
}
