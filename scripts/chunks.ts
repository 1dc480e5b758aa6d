/**
 * Decides how the library is divided into files. Node.js loads a few large files fastest, but an application's bundler
 * drops unused code reliably only by whole files.
 */
import { readFileSync } from 'node:fs'
import { basename, join, resolve } from 'node:path'
import { type BuildOptions, build, type Metafile, type Plugin } from 'esbuild'

const importing = (paths: readonly string[]): string => paths.map((path) => `import ${JSON.stringify(path)}\n`).join('')

/**
 * esbuild writes one chunk for each set of entry points that reach a module. This plugin adds imports, so that the
 * modules that most programs need form only two chunks:
 *
 * - the base, which is the errors and whatever else the fencing guards share with the core or the SQL stores;
 * - the rest of the core, with the small helpers that Redis shares with other stores.
 */
export async function joinCore(root: string, options: BuildOptions): Promise<Plugin> {
  const reachedFrom = async (...entryPoints: string[]): Promise<string[]> => {
    const { metafile } = await build({ ...options, entryPoints, outdir: 'unused', metafile: true })
    return Object.keys(metafile.inputs).map((path) => resolve(root, path))
  }
  const index = join(root, 'dist/src/index.js')
  const redis = join(root, 'dist/src/stores/redis')
  const [withRedis, guards] = await Promise.all([
    reachedFrom(index, `${redis}.js`, join(root, 'dist/src/util/table-watch.js')),
    reachedFrom(join(root, 'dist/src/fencing/index.js')),
  ])
  const core = withRedis.filter((path) => !path.startsWith(redis) && path !== index)
  const base = core.filter((path) => guards.includes(path))
  return {
    name: 'join-core',
    setup: (plugin) =>
      plugin.onLoad({ filter: /\.js$/ }, ({ path }) => {
        if (core.includes(path)) return undefined
        const code = readFileSync(path, 'utf8')
        if (path === index) return { contents: code + importing(core) }
        return { contents: importing(guards.includes(path) ? base : [index]) + code }
      }),
  }
}

/** Removes the imports of chunks of which a file uses nothing. Bundlers warn about them, and Node.js loads them. */
export const dropUnusedChunks = (code: string): string => code.replace(/^import "\.\/chunk-\w+\.js";\n/gm, '')

/** Returns the module or deepest directory from which most of a chunk comes, or else its largest top directory. */
function subjectOf({ inputs }: Metafile['outputs'][string]): string {
  // The jobs take about as much of this chunk as the lease engine does.
  if ('dist/src/leases.js' in inputs) return 'core'
  const sizes = new Map<string, number>()
  let total = 0
  for (const [input, { bytesInOutput }] of Object.entries(inputs)) {
    total += bytesInOutput
    let path = ''
    for (const part of input.replace(/^dist\/(?:src\/)?|(?:\/index)?\.js$/g, '').split('/')) {
      path = path ? `${path}-${part}` : part
      sizes.set(path, (sizes.get(path) ?? 0) + bytesInOutput)
    }
  }
  const bySize = [...sizes].toSorted(([, a], [, b]) => b - a)
  const [subject = 'helpers'] = bySize.findLast(([, size]) => size > total / 2) ?? bySize[0] ?? []
  return subject
}

/**
 * Returns a function that replaces names such as `chunk-5VQFCBHD.js` with `core-5VQFCBHD.js`, in a path or in code, so
 * that a stack trace shows which part of holdfast it passes through.
 */
export function chunkNamer({ outputs }: Metafile): (text: string) => string {
  const subjects = new Map(Object.entries(outputs).map(([path, output]) => [basename(path), subjectOf(output)]))
  return (text) => text.replace(/\bchunk(-\w{8}\.js)\b/g, (name, end: string) => `${subjects.get(name)}${end}`)
}
