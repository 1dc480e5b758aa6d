/** Reads the library's entry points from `exports` in package.json. */
import { readFileSync } from 'node:fs'
import { basename, join } from 'node:path'

export interface PublicModule {
  /** The name of its file in each build, such as `cron`. */
  readonly name: string
  /** Its source, without an extension, such as `src/jobs/schedule/index`. */
  readonly path: string
}

export function publicModules(root: string): PublicModule[] {
  const { exports } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
    exports: Record<string, string | { types: { default: string }; default: string }>
  }
  return Object.values(exports)
    .filter((entry) => typeof entry !== 'string')
    .map((entry) => ({
      name: basename(entry.default, '.js'),
      // The declarations have the same layout as the source.
      path: entry.types.default.slice('./dist/types/'.length, -'.d.ts'.length),
    }))
}
