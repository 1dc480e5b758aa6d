/** Builds the documentation site and serves it. It is JavaScript so that it runs in a clone without `npm install`. */
import { execSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'

const USAGE = 'Usage: npm run docs:site -- [--base /PATH/] [--port PORT] [--build-only]'
const HOME = fileURLToPath(new URL('.', import.meta.url))
const ROOT = join(HOME, '../..')
const SOURCE = join(HOME, 'dist/source')
const OUTPUT = join(HOME, 'dist/site')

const readJson = (path) => JSON.parse(readFileSync(path, 'utf8'))

function fail(message, exitCode) {
  console.error(message)
  process.exit(exitCode)
}

function readOptions() {
  try {
    const { values } = parseArgs({
      options: { base: { type: 'string' }, port: { type: 'string' }, 'build-only': { type: 'boolean' } },
    })
    const { base = '/', port = '4173' } = values
    if (!/^[\w./-]*$/.test(base)) throw new Error(`--base must be a path such as /holdfast/, but is "${base}"`)
    if (!/^\d+$/.test(port) || Number(port) > 65_535)
      throw new Error(`--port must be from 0 to 65535, but is "${port}"`)
    return { base: `/${base}/`.replace(/\/+/g, '/'), port: Number(port), buildOnly: values['build-only'] }
  } catch (error) {
    return fail(`${error.message}\n${USAGE}`, 64)
  }
}

function installIfNeeded() {
  const isInstalled = ([name, version]) => {
    const manifest = join(HOME, 'node_modules', name, 'package.json')
    return existsSync(manifest) && readJson(manifest).version === version
  }
  if (Object.entries(readJson(join(HOME, 'package.json')).dependencies).every(isInstalled)) return
  // npm is a batch file on Windows, so it needs a shell.
  execSync('npm ci --ignore-scripts --no-audit --no-fund --prefix .', { cwd: HOME, stdio: 'inherit' })
}

/** Fills the directory that VitePress reads. VitePress also keeps its temporary files there. */
async function writeSource(base) {
  const { collectFiles } = await import('./pages.mjs')
  const { sidebarOf } = await import('./sidebar.mjs')
  const { files, deadLinks } = collectFiles(ROOT)
  const { sidebar, unlisted } = sidebarOf(files)
  const problems = [...deadLinks, ...unlisted.map((path) => `${path} is not listed in docs/README.md`)]
  if (problems.length > 0) fail(`Cannot build the site:\n  ${problems.join('\n  ')}`, 1)

  rmSync(SOURCE, { recursive: true, force: true })
  for (const [path, { content }] of files) {
    mkdirSync(dirname(join(SOURCE, path)), { recursive: true })
    writeFileSync(join(SOURCE, path), content)
  }
  cpSync(join(HOME, 'vitepress'), join(SOURCE, '.vitepress'), { recursive: true })
  const { version, description } = readJson(join(ROOT, 'package.json'))
  writeFileSync(join(SOURCE, '.vitepress/site.json'), JSON.stringify({ base, sidebar, version, description }))
}

const { base, port, buildOnly } = readOptions()
installIfNeeded()
await writeSource(base)
const { build } = await import('vitepress')
await build(SOURCE, { outDir: OUTPUT })
console.log(`The site is in ${OUTPUT}`)

if (!buildOnly) {
  // VitePress's own preview server listens on every network interface.
  const { preview } = await import('vite')
  const options = { root: SOURCE, base, appType: 'mpa', build: { outDir: OUTPUT } }
  const server = await preview({ ...options, configFile: false, preview: { host: '127.0.0.1', port } })
  console.log(`Open ${server.resolvedUrls.local[0]} in a browser. Press Ctrl+C to stop.`)
}
