/** Prepares the files that the executable embeds. `src/cli/launcher/executable.ts` reads them. */
import { execFileSync } from 'node:child_process'
import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { build } from 'esbuild'
import { decodeCodeCache } from '../../src/cli/launcher/code-cache.js'
import { BUNDLED_DRIVERS } from '../../src/connect/drivers.js'
import { BUNDLE_OPTIONS, PROGRAM_OPTIONS } from '../bundle.js'
import { licenseNotices } from '../licenses.js'
import { type EmbeddedNode, ROOT, readManifest } from './tools.js'

const PROGRAMS = ['cli-main.js', 'watchdog-main.js', 'simulate-main.js', 'pause-probe-main.js']
const DRIVERS = [...BUNDLED_DRIVERS, 'mongodb']

/** Writes `launcher.js` and the assets to `directory`, and returns the names of the assets. */
export async function stageAssets(directory: string, node: EmbeddedNode): Promise<string[]> {
  const path = (name: string) => join(directory, name)
  cpSync(join(ROOT, 'dist/bundle/cli'), directory, { recursive: true, filter: (file) => !file.endsWith('.cache') })
  const options = { ...BUNDLE_OPTIONS, absWorkingDir: ROOT, outdir: directory }
  // The package's simulator loads the library from other files, which the executable lacks.
  await build({ ...options, ...PROGRAM_OPTIONS, entryPoints: ['dist/lab/cli/simulate-main.js'] })
  const { metafile } = await build({
    ...options,
    entryPoints: [
      { in: 'dist/src/cli/launcher/executable.js', out: 'launcher' },
      { in: 'mongodb', out: 'drivers/mongodb' },
    ],
    external: ['node:sea', ...Object.keys(readManifest(join(ROOT, 'node_modules/mongodb')).peerDependencies)],
    supported: { 'dynamic-import': false },
  })
  const { version } = readManifest(ROOT)
  const drivers = DRIVERS.map((name) => [name, readManifest(join(ROOT, 'node_modules', name)).version])
  writeFileSync(path('manifest.json'), JSON.stringify({ version, drivers: Object.fromEntries(drivers) }))
  const licenses = [
    `==== holdfast ${version} (MIT) ====\n\n${readFileSync(join(ROOT, 'LICENSE'), 'utf8')}`,
    readFileSync(path('THIRD-PARTY-LICENSES.txt'), 'utf8'),
    licenseNotices(Object.keys(metafile.inputs).map((file) => join(ROOT, file))),
    `==== Node.js ${node.version} ====\n\n${node.license}`,
  ]
  writeFileSync(path('LICENSES.txt'), licenses.join('\n'))
  writeFileSync(path('cli-main.cache'), createCodeCache(directory, node))
  return [
    ...PROGRAMS,
    ...DRIVERS.map((name) => `drivers/${name}.js`),
    'manifest.json',
    'LICENSES.txt',
    'cli-main.cache',
  ]
}

/** Unlike Node.js's `useCodeCache`, the cache from a real run includes the functions that are compiled on first use. */
function createCodeCache(directory: string, node: EmbeddedNode): Buffer {
  const args = ['main.js', 'run', '--store', 'sqlite:leases.db', '--ttl', '5m', 'build', '-c', ':']
  execFileSync(node.file, args, { cwd: directory, env: {} })
  const file = readdirSync(directory).find((name) => name.endsWith('.cache'))
  const read = (name: string) => readFileSync(join(directory, name))
  const code = file && decodeCodeCache(read(file), read('cli-main.js'))
  if (!code) throw new Error(`holdfast run wrote no code cache in ${directory}`)
  return code
}
