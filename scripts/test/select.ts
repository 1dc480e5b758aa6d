/** Reads a test command's arguments, and finds its files. A file's name is relative to `dist/test`. */
import { readdirSync } from 'node:fs'
import { sep } from 'node:path'
import { type ParseArgsConfig, parseArgs } from 'node:util'

export const TIERS: Readonly<Record<string, string>> = {
  simulation: 'long simulations and mutants',
  package: 'installation and consumer projects',
  integration: 'Redis, quorums, PostgreSQL, MySQL, etcd, ZooKeeper, Kubernetes, MongoDB, DynamoDB',
  compat: 'the released API and stored formats',
  matrix: 'Bun, Deno, and other versions of the servers',
  system: 'terminals, namespaces, cron, systemd, Prometheus',
  local: 'SQLite and the CLI',
  unit: 'unit tests and a short simulation',
}

export function usageError(message: string): never {
  console.error(message)
  process.exit(64)
}

export function parseArguments<const Options extends ParseArgsConfig['options']>(usage: string, options: Options) {
  if (process.argv.includes('--help')) {
    console.log(usage)
    process.exit(0)
  }
  try {
    return parseArgs({ allowPositionals: true, options })
  } catch (error) {
    return usageError(`${(error as Error).message.split('. ')[0]}.\n\n${usage}`)
  }
}

const BEFORE_TIER = new RegExp(`^(?:.*/)?test/(?=(?:${Object.keys(TIERS).join('|')})(?:/|$))`)

/** Reduces a path from an editor, a shell or a stack trace to the part below `test/`. Other text stays as it is. */
export const toFilter = (text: string): string =>
  text
    .replaceAll('\\', '/')
    .replace(BEFORE_TIER, '')
    .replace(/(?::\d*){1,2}$|\/$/, '')
    .replace(/\.ts$/, '.js')

/** A filter selects the directory of that name or, if there is none, the files whose path contains it. */
export function selectFiles(tiers: readonly string[], filters: readonly string[]): string[] {
  const all = readdirSync('test', { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.test.ts'))
    .map((file) => file.replaceAll(sep, '/').replace(/\.ts$/, '.js'))
    .sort()
  const files = tiers.flatMap((tier) => all.filter((file) => file.startsWith(`${tier}/`)))
  if (filters.length === 0) return files
  const selected = filters.flatMap((text) => {
    const filter = toFilter(text)
    const inDirectory = files.filter((file) => file.split('/').includes(filter))
    const matches = inDirectory.length > 0 ? inDirectory : files.filter((file) => file.includes(filter))
    return matches.length > 0 ? matches : usageError(`No test file in ${tiers.join(', ')} matches "${text}".`)
  })
  return [...new Set(selected)]
}
