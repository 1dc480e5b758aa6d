/**
 * Merges the compiled library into a few shared files, which Node.js imports. Loading a module costs more than parsing
 * it (`npm run bench import`). Bundlers still get the separate modules, so that they can drop the unused ones.
 */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { basename, join, relative, resolve, sep } from 'node:path'
import { build, type Plugin } from 'esbuild'

/** Has the same depth as `dist/src/runtime`, so that relative paths to package.json work in both. */
const OUTPUT_DIRECTORY = 'dist/bundle/lib'

const OPTIONS = {
  bundle: true,
  packages: 'external',
  platform: 'node',
  format: 'esm',
  target: 'node20.19',
  write: false,
  logLevel: 'warning',
} as const

/**
 * esbuild writes one chunk for each set of entry points. If all other modules import the whole core, it is not divided.
 * The core here includes the small helpers that Redis shares with other stores, which would each be a chunk.
 */
async function joinCore(root: string): Promise<Plugin> {
  const index = join(root, 'dist/src/index.js')
  const redis = join(root, 'dist/src/stores/redis')
  const entryPoints = [index, `${redis}.js`]
  const { metafile } = await build({ ...OPTIONS, absWorkingDir: root, entryPoints, outdir: 'unused', metafile: true })
  const core = Object.keys(metafile.inputs)
    .map((path) => resolve(root, path))
    .filter((path) => !path.startsWith(redis) && path !== index)
  const importing = (paths: readonly string[]) => paths.map((path) => `import ${JSON.stringify(path)}\n`).join('')
  return {
    name: 'join-core',
    setup: (plugin) =>
      plugin.onLoad({ filter: /\.js$/ }, ({ path }) => {
        if (core.includes(path)) return undefined
        const code = readFileSync(path, 'utf8')
        return { contents: path === index ? code + importing(core) : importing([index]) + code }
      }),
  }
}

/** Older versions of Bun and Deno lack `getBuiltinModule`. */
const LOAD_BUILTIN = `import __module from "node:module";
var __builtin = (id) => globalThis.process?.getBuiltinModule?.(id) ?? __module.createRequire(import.meta.url)(id);
`

/** Importing these modules runs all of their lazy getters, which load Web Crypto, file streams and more. */
function requireBuiltins(code: string): string {
  const changed = code.replace(
    /^import (\{[^}]*\}) from ("node:(?:crypto|fs|net|os|perf_hooks|tls|util)");$/gm,
    (_, names: string, id: string) => `var ${names.replaceAll(' as ', ': ')} = __builtin(${id});`,
  )
  return changed === code ? code : LOAD_BUILTIN + changed
}

export async function buildLibrary(root: string): Promise<void> {
  const { exports } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
    exports: Record<string, string | { module: string; default: string }>
  }
  const outdir = join(root, OUTPUT_DIRECTORY)
  // An ES module has no `require`, which these files call.
  const keepCommonJs: Plugin = {
    name: 'keep-commonjs',
    setup: (plugin) =>
      plugin.onResolve({ filter: /\.cjs$/ }, ({ path, resolveDir }) => ({
        path: relative(outdir, resolve(resolveDir, path)).replaceAll(sep, '/'),
        external: true,
      })),
  }
  const { outputFiles } = await build({
    ...OPTIONS,
    absWorkingDir: root,
    entryPoints: Object.values(exports).flatMap((entry) =>
      typeof entry === 'string' ? [] : { in: entry.module, out: basename(entry.default, '.js') },
    ),
    outdir,
    splitting: true,
    // Otherwise `"sideEffects": false` removes the imports that `joinCore` adds.
    ignoreAnnotations: true,
    plugins: [keepCommonJs, await joinCore(root)],
  })
  rmSync(outdir, { recursive: true, force: true })
  mkdirSync(outdir, { recursive: true })
  for (const { path, text } of outputFiles) writeFileSync(path, requireBuiltins(text))
}
