/** Finds the file that a heartbeat thread or a standby thread runs. */
import { existsSync } from 'node:fs'
import { isAbsolute } from 'node:path'
import { fileURLToPath } from 'node:url'
import { loadOptionalModule, resolveOptionalModule } from '../../runtime/optional-module.js'
import { describeValue } from '../../util/validate.js'
import { OR_EXTERNAL } from '../drivers.js'
import { InputError } from '../input-error.js'
import type { ThreadRole } from './role.js'

export const SERVE_ADVICE = 'the workerFile must call serveHeartbeatThread(), and do nothing else if that returns true'

export const MISSING_FILE_ADVICE =
  'pass as workerFile a file that calls serveHeartbeatThread() (in CommonJS output, use __filename and not ' +
  `import.meta.url), ${OR_EXTERNAL}`

/** Both builds run the ES module. The paths are valid from `dist/src/runtime` and each directory in `dist/bundle`. */
export function installedWorkerFile(role: ThreadRole): string | undefined {
  const manifest = loadOptionalModule('../../../package.json') as { name?: string } | undefined
  // In an application's bundle, the same relative path would lead to an unrelated directory.
  return manifest?.name === 'holdfast' ? resolveOptionalModule(`../../bundle/lib/${role}.js`) : undefined
}

/** A relative path is refused, because it would run code from the working directory. */
export function parseWorkerFile(given: unknown): string {
  const text = given instanceof URL ? given.href : given
  const path = typeof text === 'string' && text.startsWith('file:') ? fileURLToPath(text) : text
  if (typeof path !== 'string' || !isAbsolute(path))
    throw new InputError(`connect: workerFile must be an absolute path or a file: URL, but got ${describeValue(text)}`)
  if (!existsSync(path)) throw new InputError(`connect: workerFile ${JSON.stringify(path)} does not exist`)
  return path
}
