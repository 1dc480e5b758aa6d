/** The versions under comparison. Each is reached only through `package.json`, as its users reach it. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { IS_SAMPLE } from '../support/host/sample.js'
import { buildRelease, ROOT } from './build-release.js'

/** Oldest first. */
const COMMITS = {
  '0.1.0': '99f2e19c9e6b8d95af061aad2368695c2ba1222d',
  '0.2.0': '81c43c61ca8056e9b7fdcd52b1c873a61337c830',
  '0.3.0': 'a59c0fdb8bd4c80d9fe92e3f0b8f9f45f148b2fb',
  '0.4.0': '5a912d36c24ca9a9e35730050229b46872d6e05e',
  '0.5.0': '0e28a0b8e1593322bcb968106aeb75d45b4cb4a1',
  '0.6.0': '9f88d8d3bf3123cbd29aa9e800e5a82e6c5abe55',
  '0.7.0': 'fd3303c42f352d38c15dade085ad8f5f945964d1',
  '0.8.0': 'a92f87b650b99d57041e3fab74952efa8369a401',
  '0.9.0': 'a15138013edd89493a6b2d493bac307eb8bf1b8b',
  '0.9.1': '21b67020116942df71c3b8b22e4ce45eba1cc047',
  '0.9.2': 'afea62359bd7cff3db0c51d101e2a206979ac465',
  '0.9.3': '89c398f8582db931a04e6a924b11a0dbe84f546e',
  '0.9.4': 'a1edb82baf3b72a2cb1d25c40b1321b3a8ad5d69',
  '0.9.5': 'd3b16492c0183afae3b7985dfd95f41ea7e8d6be',
  '0.10.0': 'b4a778edca985f43f42d3624ab26e4ab1e1d4963',
  '0.11.0': 'b363688823365c41368312561fc87f67278b4d99',
  '0.12.0': '20c142d363adef6c5dd1c4ccac8bb2f5bbe74f65',
} as const

export type ReleaseNumber = keyof typeof COMMITS

const NUMBERS = Object.keys(COMMITS) as ReleaseNumber[]

function positionOf(number: ReleaseNumber): number {
  if (!NUMBERS.includes(number)) throw new Error(`There is no release ${number}`)
  return NUMBERS.indexOf(number)
}

interface EntryPoints {
  '.': typeof import('../../src/index.js')
  './cas': typeof import('../../src/stores/cas.js')
  './conformance': typeof import('../../src/verification/conformance/index.js')
  './connect': typeof import('../../src/connect/index.js')
  './cron': typeof import('../../src/jobs/schedule/index.js')
  './dashboard': typeof import('../../src/dashboard/index.js')
  './dynamodb': typeof import('../../src/stores/dynamodb.js')
  './etcd': typeof import('../../src/stores/etcd.js')
  './fencing': typeof import('../../src/fencing/index.js')
  './kubernetes': typeof import('../../src/stores/kubernetes.js')
  './memory': typeof import('../../src/stores/memory.js')
  './metrics': typeof import('../../src/integrations/metrics/index.js')
  './mongodb': typeof import('../../src/stores/mongodb.js')
  './mysql': typeof import('../../src/stores/mysql.js')
  './node-cron': typeof import('../../src/integrations/node-cron/index.js')
  './observed': typeof import('../../src/stores/observed.js')
  './opentelemetry': typeof import('../../src/integrations/opentelemetry/index.js')
  './postgres': typeof import('../../src/stores/postgres.js')
  './quorum': typeof import('../../src/stores/quorum.js')
  './redis': typeof import('../../src/stores/redis.js')
  './simulation': typeof import('../../lab/simulation/index.js')
  './sqlite': typeof import('../../src/stores/sqlite.js')
  './testing': typeof import('../../src/verification/testing/index.js')
  './zookeeper': typeof import('../../src/stores/zookeeper.js')
}

type ExportTarget = string | { readonly [condition: string]: ExportTarget }

export class Version {
  /** The short commit, or `current`. */
  readonly name: string
  readonly root: string
  readonly cli: string
  readonly #position: number
  readonly #exports: Readonly<Record<string, ExportTarget>>

  constructor(name: string, root: string, position: number) {
    const manifest = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
    this.name = name
    this.root = root
    this.cli = join(root, manifest.bin.holdfast)
    this.#position = position
    this.#exports = manifest.exports
  }

  isAtLeast(number: ReleaseNumber): boolean {
    return this.#position >= positionOf(number)
  }

  get subpaths(): string[] {
    return Object.keys(this.#exports).filter((subpath) => subpath !== './package.json')
  }

  resolve(subpath: string, kind: 'types' | 'default' = 'default'): string {
    let target = this.#exports[subpath]
    while (typeof target === 'object') target = (kind === 'types' && target.types) || (target.import ?? target.default)
    if (target === undefined) throw new Error(`The ${this.name} version does not export ${subpath}`)
    return join(this.root, kind === 'types' ? target.replace(/\.js$/, '.d.ts') : target)
  }

  load<Subpath extends keyof EntryPoints>(subpath: Subpath): Promise<EntryPoints[Subpath]> {
    return import(pathToFileURL(this.resolve(subpath)).href)
  }
}

export const current = new Version('current', ROOT, NUMBERS.length)

const built: Version[] = []

/** Builds the release on first use. That blocks the process, so call this and the functions below outside any test. */
export function releaseOf(number: ReleaseNumber): Version {
  const position = positionOf(number)
  built[position] ??= new Version(COMMITS[number].slice(0, 7), buildRelease(COMMITS[number]), position)
  return built[position]
}

/** The latest release. Only it must work beside the current version, and only its API is compared. */
export const previous = releaseOf(NUMBERS[NUMBERS.length - 1])

/** Returns the latest release that has another number. */
export const releaseOtherThan = (version: string): Version =>
  releaseOf(NUMBERS.findLast((number) => number !== version))

/**
 * Returns that release and all later ones, for checks of stored data. CI takes only the first, the last, and 0.9.5,
 * whose data needs the most migrations.
 */
export const releasesSince = (first: ReleaseNumber = '0.1.0'): Version[] =>
  NUMBERS.slice(positionOf(first))
    .filter((number, index, all) => !IS_SAMPLE || index === 0 || index === all.length - 1 || number === '0.9.5')
    .map(releaseOf)

/** The version that acts first, and the one that follows it. */
export type Order = readonly [Version, Version]

/** For checks in which both versions are running. */
export const BOTH_ORDERS: readonly Order[] = [
  [previous, current],
  [current, previous],
]

/** For checks in which one version stops before the other starts: each upgrade, and the rollback to `previous`. */
export const handovers = (first?: ReleaseNumber): Order[] => [
  ...releasesSince(first).map((release): Order => [release, current]),
  [current, previous],
]

/** Returns a name that is valid in paths and as an SQL identifier. */
export const orderName = ([first, second]: Order): string => `from_${first.name}_to_${second.name}`
