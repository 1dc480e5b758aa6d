/** Gives a thread the application's environment variables, from which drivers read credentials and TLS settings. */
import type { SHARE_ENV, Worker } from 'node:worker_threads'
import { ENGINE } from '../../runtime/engine.js'
import type { InheritedSetting } from '../adapter.js'

const PRELOAD_FLAG = /(?:^|[\s"])(?:-r|--require|--import|--(?:experimental[-_])?loader)\b/

/** Jest replaces `process.env` with an ordinary object, which no thread can share. The real one refuses a symbol. */
export function isEnvironmentReplaced(): boolean {
  if (ENGINE !== 'node') return false
  const probe = Symbol()
  try {
    Object.defineProperty(process.env, probe, { configurable: true })
    return Reflect.deleteProperty(process.env, probe)
  } catch {
    return false
  }
}

/** Needed only if `process.env` has been replaced. */
export const VARIABLES: InheritedSetting<NodeJS.ProcessEnv> = {
  id: 'variables',
  parts: () => Object.entries(process.env),
  copy: () => Object.fromEntries(Object.entries(process.env).map(([name, value]) => [name, value && String(value)])),
  adopt(variables) {
    process.env = variables
  },
}

/** Starts a worker that does not load the application's agents again. Its constructor reads `NODE_OPTIONS`. */
export function withoutPreloads(start: (env: NodeJS.ProcessEnv | typeof SHARE_ENV) => Worker): Worker {
  const shared: typeof SHARE_ENV = process.getBuiltinModule('node:worker_threads').SHARE_ENV
  if (isEnvironmentReplaced()) return start({ ...process.env, NODE_OPTIONS: '' })
  const { NODE_OPTIONS = '' } = process.env
  if (!PRELOAD_FLAG.test(NODE_OPTIONS)) return start(shared)
  process.env.NODE_OPTIONS = ''
  try {
    return start(shared)
  } finally {
    process.env.NODE_OPTIONS = NODE_OPTIONS
  }
}
