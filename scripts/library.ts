/**
 * Merges the compiled library into a few shared files, which Node.js imports. Loading a module costs more than parsing
 * it (`npm run bench import`). Bundlers still get the separate modules, so that they can drop the unused ones.
 */
import { readFileSync, rmSync } from 'node:fs'
import { basename, join, relative, resolve, sep } from 'node:path'
import { build, type Plugin } from 'esbuild'

/** Has the same depth as `dist/src/runtime`, so that relative paths to package.json work in both. */
const OUTPUT_DIRECTORY = 'dist/bundle/lib'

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
  rmSync(outdir, { recursive: true, force: true })
  await build({
    absWorkingDir: root,
    entryPoints: Object.values(exports).flatMap((entry) =>
      typeof entry === 'string' ? [] : { in: entry.module, out: basename(entry.default, '.js') },
    ),
    outdir,
    bundle: true,
    splitting: true,
    packages: 'external',
    platform: 'node',
    format: 'esm',
    target: 'node20.19',
    plugins: [keepCommonJs],
    logLevel: 'warning',
  })
}
