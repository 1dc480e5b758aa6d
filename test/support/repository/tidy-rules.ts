/** Repository rules. Each maps the files to a list of violations. `test/unit/repository/tidy.test.ts` runs them. */
import { posix } from 'node:path'
import { isShipped } from './shipped.js'
import { type Import, importsOf, lineAt, readSource } from './source-text.js'

/** Paths relative to the repository, with `/`, and their text. */
export type Files = ReadonlyMap<string, string>
export type Rule = (files: Files) => string[]

const sourcesIn = (files: Files, directory: string) =>
  [...files].filter(([path]) => path.startsWith(directory) && path.endsWith('.ts'))
const shippedSources = (files: Files) => sourcesIn(files, '').filter(([path]) => isShipped(path))
const isCli = (path: string): boolean => /^(?:src|lab)\/cli\//.test(path)

// ---------------------------------------------------------------------------------------------- import directions

/** The public class, and the layers that it joins. */
const LEASES = ['core', 'patterns', 'jobs', 'leases']
const LIBRARY = [
  ...LEASES,
  ...'base stores connect thread cron faults simulation conformance fencing metrics'.split(' '),
]
const CLI = [...LIBRARY, 'display', 'dashboard', 'cli']
/** The only file in `lab/` that `src/` may import. */
const LAB_ENTRY = 'lab/cli/index.ts'

/** The layers that each layer may import, and those from which it may import only types. */
const DIRECTIONS: Record<string, { readonly values: readonly string[]; readonly types?: readonly string[] }> = {
  base: { values: ['base'] },
  core: { values: ['base', 'core'] },
  patterns: { values: ['base', 'core', 'patterns'] },
  jobs: { values: ['base', 'core', 'jobs'] },
  leases: { values: ['base', ...LEASES] },
  stores: { values: ['base', 'stores'] },
  faults: { values: ['base', 'faults'] },
  simulation: { values: ['base', ...LEASES, 'stores', 'simulation'] },
  conformance: { values: ['base', ...LEASES, 'stores', 'conformance'] },
  fencing: { values: ['base', 'fencing'], types: LEASES },
  metrics: { values: ['base', 'metrics'], types: LEASES },
  opentelemetry: { values: ['base', ...LEASES, 'metrics', 'opentelemetry'] },
  testing: { values: ['base', ...LEASES, 'stores', 'faults', 'simulation', 'testing'] },
  'node-cron': { values: ['base', ...LEASES, 'node-cron'] },
  // `connect()` starts the thread, whose worker opens its stores as `connect()` does.
  connect: { values: ['base', ...LEASES, 'stores', 'connect', 'thread'] },
  thread: { values: ['base', ...LEASES, 'stores', 'connect', 'thread'] },
  // `jobs/schedule/`, which nothing in `LEASES` may load, because it loads Croner.
  cron: { values: ['base', 'core', 'jobs', 'cron'], types: ['leases'] },
  display: { values: ['base', ...LEASES, 'connect', 'cron', 'display'] },
  // It reaches the store only through the public methods of `Leases`.
  dashboard: { values: ['base', 'display', 'dashboard'], types: LEASES },
  nestjs: { values: ['base', ...LEASES, 'connect', 'cron', 'nestjs'] },
  cli: { values: [...CLI, LAB_ENTRY] },
  'lab/simulation': { values: ['base', ...LEASES, 'stores', 'simulation', 'lab/simulation'] },
  'lab/torture': { values: [...LIBRARY, 'lab/simulation', 'lab/torture'] },
  'lab/cli': { values: [...CLI, 'lab/simulation', 'lab/torture', 'lab/cli'] },
  [LAB_ENTRY]: { values: ['lab/cli'] },
}

/** Each directory inside these is a layer of its own. */
const GROUPS = ['integrations', 'verification']

/** Returns the layer of a source file. The base layer is the public contract, `util/` and `runtime/`. */
function layerOf(path: string): string {
  const [top, name = '', inner = ''] = path.split('/')
  if (top !== 'src') return path === LAB_ENTRY ? path : `${top}/${name}`
  if (['store.ts', 'errors.ts', 'util', 'runtime'].includes(name)) return 'base'
  if (GROUPS.includes(name)) return inner
  if (path.startsWith('src/jobs/schedule/')) return 'cron'
  if (path.startsWith('src/connect/thread/')) return 'thread'
  return name === 'index.ts' || name === 'leases.ts' ? 'leases' : name
}

export const importDirections: Rule = (files) =>
  shippedSources(files).flatMap(([path, text]) => {
    const part = layerOf(path)
    const rule = DIRECTIONS[part]
    if (!rule) return [`${path}: no rule says what ${part} may import`]
    return importsOf(text).flatMap((each) => {
      const wrong = each.specifier?.startsWith('.') ? ourImport(path, each, rule) : foreignImport(part, each)
      return wrong ? [`${path}:${each.line}: ${wrong}`] : []
    })
  })

function ourImport(path: string, { specifier, kind }: Import, rule: (typeof DIRECTIONS)[string]): string | null {
  const target = posix.join(posix.dirname(path), specifier ?? '').replace(/\.c?js$/, '.ts')
  const allowed = kind === 'type' ? [...rule.values, ...(rule.types ?? [])] : rule.values
  if (allowed.includes(layerOf(target))) return null
  return `imports ${target}${kind === 'type' ? ' (types)' : ''}; allowed: ${allowed.join(', ')}`
}

/** A directory of `src/fencing/sql` may import only those that come before it here. */
const SQL_GUARD_ORDER = ['migration', 'view', 'once', 'join', 'each', 'orm']

export const sqlGuardOrder: Rule = (files) =>
  shippedSources(files).flatMap(([path, text]) => {
    const directoryOf = (file: string) => /^src\/fencing\/sql\/([^/]+)\//.exec(file)?.[1]
    const own = directoryOf(path)
    return (own ? importsOf(text) : []).flatMap(({ specifier = '', line }) => {
      const other = directoryOf(posix.join(posix.dirname(path), specifier))
      const isLater = other && SQL_GUARD_ORDER.indexOf(other) > SQL_GUARD_ORDER.indexOf(own)
      return isLater ? [`${path}:${line}: ${own}/ imports ${other}/`] : []
    })
  })

/** Only stores and the CLI may load packages, and only dynamically. */
function foreignImport(part: string, { specifier, kind }: Import): string | null {
  if (specifier?.startsWith('node:') && specifier !== 'node:sqlite') return null
  if (part === 'cli' && specifier === 'string-width') return null // Bundled into the CLI.
  if (part === 'cron' && specifier === 'croner') return null
  if (part === 'nestjs' && specifier?.startsWith('@nestjs/')) return null
  if (kind === 'dynamic' && ['stores', 'cli', 'lab/cli', 'lab/torture'].includes(part)) return null
  return `imports ${specifier ?? 'a module whose name is computed'}; allowed: node's own modules and our files`
}

// ---------------------------------------------------------------------------------------------- time and randomness

/** The files that may use real clocks and randomness. */
const TIME_FILES = [
  'src/runtime/environment.ts',
  'src/runtime/system-clock.ts',
  'src/runtime/time-source.ts',
  'src/runtime/host-clock.ts',
  'src/runtime/bare-thread.ts',
  'src/runtime/random-bytes.ts',
  'src/runtime/pause-sampler.ts',
]
const CLOCK_MODULES = ['timers', 'timers/promises', 'perf_hooks']
const CLOCK_WORDS = [
  /\bDate\.now\b/,
  // `new Date(value)` does not read the clock.
  /\bnew Date\b(?!\(\s*[\w])/,
  /(?<!\bnew )\bDate\(/,
  /\bperformance\b/,
  /\b(?:set|clear)(?:Timeout|Interval|Immediate)\b/,
  /\bhrtime\b/,
  /\b(?:os|process)\.uptime\b/,
  /\buptime\(/,
  /\bAbortSignal\.timeout\b/,
  /\bAtomics\.wait(?:Async)?\b/,
  /\bMath\.random\b/,
  /\b(?:randomBytes|randomText|randomUUID|randomInt|randomFill|randomFillSync|getRandomValues)\b/,
]
/** SQLite functions that read the local wall clock. */
const SQLITE_CLOCK = /\b(?:unixepoch|julianday|strftime)\(|\bCURRENT_(?:TIMESTAMP|TIME|DATE)\b/i

export const timeOnlyInEnvironment: Rule = (files) =>
  shippedSources(files).flatMap(([path, text]) => {
    if (TIME_FILES.includes(path)) return []
    const { code, withStrings } = readSource(text)
    const found: { what: string; line: number }[] = []
    for (const word of CLOCK_WORDS) {
      for (const match of code.matchAll(new RegExp(word, 'g'))) {
        found.push({ what: match[0], line: lineAt(code, match.index) })
      }
    }
    for (const { specifier, line } of importsOf(text)) {
      if (CLOCK_MODULES.includes(specifier?.replace(/^node:/, '') ?? '')) found.push({ what: specifier ?? '', line })
    }
    const sql = SQLITE_CLOCK.exec(withStrings)
    if (sql) found.push({ what: sql[0], line: lineAt(withStrings, sql.index) })
    return found.map(
      ({ what, line }) => `${path}:${line}: ${what}; only src/runtime/environment.ts touches time and randomness`,
    )
  })

// ---------------------------------------------------------------------------------------------- leftovers

function linesMatching(files: Iterable<readonly [string, string]>, pattern: RegExp, what: string): string[] {
  return [...files].flatMap(([path, text]) =>
    text.split('\n').flatMap((line, index) => (pattern.test(line) ? [`${path}:${index + 1}: ${what}`] : [])),
  )
}

/** The formatter does not wrap comments or strings. Lines with a URL are exempt. */
export const maxLineLength: Rule = (files) =>
  linesMatching(sourcesIn(files, ''), /^(?!.*https?:\/\/).{121}/u, 'longer than 120 columns')

export const noConsole: Rule = (files) => {
  const code = shippedSources(files)
    .filter(([path]) => !isCli(path))
    .map(([path, text]) => [path, readSource(text).code] as const)
  return linesMatching(code, /\bconsole\./, 'a library does not print')
}

const MACHINE_PATH =
  /(?:^|[^\w.-])\/(?:work|farm|root|Users)\/|\.library\/|"resolve{1}d":|\bregistry\.[a-z]+\.(?:org|com)\b/
export const noMachinePaths: Rule = (files) => linesMatching(files, MACHINE_PATH, 'belongs to one machine')

// ---------------------------------------------------------------------------------------------- stores are complete

/** Directories in `src/stores/` that are not stores. */
const SHARED = ['sql-session', 'sql-table', 'shared']

function storeNames(files: Files): Set<string> {
  const names = sourcesIn(files, 'src/stores/').map(([path]) => path.split('/')[2]?.replace(/\.ts$/, '') ?? '')
  return new Set(names.filter((name) => !SHARED.includes(name)))
}

/** These name SQL dialects, torture kinds, simulator settings, or SQLite as the default file. */
const MAY_NAME_STORES =
  /^src\/cli\/(?:(?:commands|specs)\/fence\.ts|stores\/target|parser\/)|^lab\/cli\/(?:simulate\/|torture\/options)/

/** A store describes itself through `Store` and `StoreAdapter`. */
export const noStoreBranches: Rule = (files) => {
  const names = [...new Set(['redis', ...storeNames(files)])].join('|')
  const code = [...sourcesIn(files, 'src/core/'), ...shippedSources(files).filter(([path]) => isCli(path))]
    .filter(([path]) => !MAY_NAME_STORES.test(path))
    .map(([path, text]) => [path, text.replace(/^ *(?:\/?\*|\/\/).*/gm, '')] as const)
  const mention = new RegExp(
    `'(?:${names})(?:-\\w+)?'|/\\^?(?:${names})\\b[^/' ]*/\\w*\\.test\\(|/stores/(?:${names})\\b`,
  )
  return linesMatching(code, mention, 'depends on a particular store; ask the store or its adapter')
}

/** These stores have no server, so each is a section of another page. */
const SECTIONS = { memory: 'docs/guides/testing.md', observed: 'docs/reference/monitoring.md' }

export const storesComplete: Rule = (files) => {
  const names = storeNames(files)
  const { exports } = JSON.parse(files.get('package.json') ?? '{}') as { exports?: Record<string, unknown> }
  const rows = (files.get('docs/stores/README.md') ?? '').split('\n').filter((line) => line.startsWith('|'))
  const pages = [...files].filter(([path]) => /^docs\/stores\/[^/]+\.md$/.test(path))

  return [...names].sort().flatMap((name) => {
    const word = new RegExp(`\\b${name}\\b`, 'i')
    const named = (text: string) => word.test(/^# .*/m.exec(text)?.[0] ?? '')
    const missing: string[] = []
    const test = `${name}/conformance.test.ts`
    if (![...files.keys()].some((path) => path.endsWith(`/${test}`))) missing.push(`a test ${test}`)
    const hasPage = pages.some(([path, text]) => path === `docs/stores/${name}.md` || named(text))
    const hasSection = new RegExp(`^#+ .*\\b${name} ?store`, 'im').test(files.get(SECTIONS[name]) ?? '')
    if (!hasPage && !hasSection) missing.push('a docs page')
    if (!exports?.[`./${name}`]) missing.push(`an export ./${name} in package.json`)
    if (!rows.some((row) => new RegExp(`holdfast/${name}\\b|\\b${name}Store\\b`).test(row)))
      missing.push('a row in docs/stores/README.md')
    return missing.map((what) => `src/stores/${name}: lacks ${what}`)
  })
}
