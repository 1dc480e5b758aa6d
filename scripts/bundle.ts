/**
 * The command as it ships: one CommonJS file for each program, with everything of ours that it needs, which Node loads much
 * sooner than the compiler's output, file by file (`npm run bench start-up`). It is made from that output, not from the
 * sources, so there is one compiler.
 */
import { readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { build } from 'esbuild'
import { BUNDLED_DRIVERS } from '../src/cli/stores/drivers.js'
import { licenseNotices } from './licenses.js'

/** As deep as `dist/src/cli`: what a module finds relative to its own place (package.json), it finds from here too. */
const FOLDER = 'dist/bundle/cli'

export async function bundle(root: string): Promise<void> {
  const compiled = join(root, 'dist/src/cli')
  // A program that another one starts (`new URL('./name-main.js', import.meta.url)`) lies beside it, here as there.
  const programs = readdirSync(compiled).filter((file) => /(?:^|-)main\.js$/.test(file))
  const options = {
    absWorkingDir: root,
    outdir: FOLDER,
    bundle: true,
    platform: 'node',
    format: 'cjs',
    target: 'node20.19',
    // Names are kept and lines are short, so that stack traces remain readable.
    minifyWhitespace: true,
    lineLimit: 120,
    metafile: true,
    logLevel: 'warning',
  } as const
  const results = await Promise.all([
    build({
      ...options,
      entryPoints: programs.map((file) => join(compiled, file)),
      define: { 'import.meta.url': 'importMetaUrl' },
      banner: { js: `'use strict'\nconst importMetaUrl = require('node:url').pathToFileURL(__filename).href` },
    }),
    // Each driver is a separate file, which is read only when its store is used.
    build({
      ...options,
      entryPoints: BUNDLED_DRIVERS.map((name) => ({ in: name, out: `drivers/${name}` })),
      // The drivers work without these optional packages.
      external: ['pg-native', 'supports-color', 'cardinal'],
    }),
  ])
  const inputs = results.flatMap(({ metafile }) => Object.keys(metafile.inputs).map((file) => join(root, file)))
  writeFileSync(join(root, FOLDER, 'THIRD-PARTY-LICENSES.txt'), licenseNotices(inputs))
  // The package as a whole is of the other kind.
  writeFileSync(join(root, FOLDER, 'package.json'), '{ "type": "commonjs" }\n')
}
