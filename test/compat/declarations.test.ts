import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import ts from 'typescript-5'
import { withoutAccepted } from './accepted-breaks.js'
import { optionalArguments } from './option-types.js'
import { TypeComparison } from './type-comparison.js'
import { current, previous } from './versions.js'

const SAMPLE = `
interface Core { look(): void }
interface Options { ttl?: number; mode: 'a' | 'b'; onEnd?: (reason: string) => void }
declare const tag: unique symbol
declare class Handle { [tag](): void; #private; private secret; constructor(core: Core); next?: Handle; size: number }
export type { Handle }
export type Unused = readonly [first: { deep: Record<string, { leaf?: bigint }> }]
export declare class Failure { constructor(facts: { key: string }) }
export declare function open<T>(value: T, options?: Options): Promise<Handle | { kind: 'held'; value: T }>
export {}
`

/** Each control replaces text in the sample. Those without an expected message are compatible changes. */
const CONTROLS: readonly (readonly [from: string, to: string, expected?: RegExp])[] = [
  ['ttl?', 'ttlMs?', /ttl: removed/],
  ['[tag](): void;', '', /tag: removed/],
  ['leaf', 'twig', /leaf: removed/],
  ['key:', 'name:', /key: removed/],
  ['Unused', 'Renamed', /Unused: removed/],
  ['export declare class Failure', 'export type { Failure }; declare class Failure', /Failure: removed/],
  ['size: number', 'size: any', /changed from number to any/],
  ['size:', 'size?:', /size: now optional/],
  ['size:', 'readonly size:', /size: now read-only/],
  ['ttl?', 'ttl', /ttl: now required/],
  ['ttl?', 'extra: string; ttl?', /extra: now required/],
  ["'a' | 'b'", "'a'", /no longer includes "b"/],
  ["'held'", "'held' | 'busy'", /may now be "busy"/],
  ['reason: string', 'reason: string | null', /may now be null/],
  ['options?', 'options', /requires more arguments/],
  ['<T>', '<T extends object>', /added/],
  ['Promise', 'Array', /changed from Promise/],
  ['Options', 'Settings'],
  ['options', 'settings'],
  ['first', 'head'],
  ['T', 'Value'],
  ['look', 'checkExpiry'],
  ['secret', 'hidden'],
  ['ttl?', 'extra?: string; ttl?'],
  ['size:', 'close(): void; size:'],
  ["'a' | 'b'", "'c' | 'b' | 'a'"],
  ['Options)', 'Options, extra?: number)'],
  ['export {}', 'export declare function open(): void; export declare const extra: 1; export {}'],
]

const samplePath = (name: string | number): string => join(current.root, `sample-${name}.d.ts`)
const samples = new Map(CONTROLS.map(([from, to], index) => [samplePath(index), SAMPLE.replaceAll(from, to)]))
samples.set(samplePath('original'), SAMPLE)

const modules = previous.subpaths.map((subpath) => ({
  name: `holdfast${subpath.slice(1)}`,
  before: previous.resolve(subpath, 'types'),
  after: current.resolve(subpath, 'types'),
}))
const options: ts.CompilerOptions = {
  module: ts.ModuleKind.NodeNext,
  lib: ['lib.esnext.d.ts'],
  types: ['node'],
  strict: true,
  exactOptionalPropertyTypes: true,
}
const host = ts.createCompilerHost(options)
host.getCurrentDirectory = () => current.root
host.readFile = (path) => samples.get(path) ?? ts.sys.readFile(path)
const entryPoints = current.subpaths.map((subpath) => current.resolve(subpath, 'types'))
samples.set(
  samplePath('required'),
  `import type { AcquireOptions } from 'holdfast'
  type Defined<T extends number> = T
  export type Ttl = Defined<Required<AcquireOptions>['ttlMs']>`,
)
const files = [...entryPoints, ...modules.flatMap(({ before, after }) => [before, after]), ...samples.keys()]
const program = ts.createProgram(files, options, host)

test('the declarations compile, so no type is compared as an unresolved any', () => {
  const errors = program
    .getSourceFiles()
    .filter(({ fileName }) => [previous, current].some(({ root }) => fileName.startsWith(join(root, 'dist'))))
    .flatMap((file) => program.getSemanticDiagnostics(file))
  assert.equal(ts.formatDiagnostics(errors, host), '')
})

test('every declaration of the previous release is unchanged, extended compatibly or in accepted-breaks.ts', () => {
  assert.deepEqual(withoutAccepted(new TypeComparison(program).breaks(modules)), [])
})

for (const [index, [from, to, expected]] of CONTROLS.entries()) {
  test(`control: changing "${from}" to "${to}" is ${expected ? 'a break' : 'compatible'}`, () => {
    assert.ok(SAMPLE.includes(from))
    const pair = { name: 'sample', before: samplePath('original'), after: samplePath(index) }
    assert.match(new TypeComparison(program).breaks([pair]).join('\n'), expected ?? /^$/)
  })
}

/** Contracts that users implement, and data that holdfast produces. */
const NOT_OPTIONS = new RegExp(
  '^(Store|FaultyStore|CasBackend|Environment|TimerOptions|.*Clock|Harness|Drivers|Fenced|TaskContext|' +
    'Setting|Schedule|Outcome|.+Like|.+Error)$',
)

test('every option accepts undefined under exactOptionalPropertyTypes', () => {
  const refusing = (options: Map<string, boolean>) => [...options.keys()].filter((name) => !options.get(name))
  const options = optionalArguments(program, entryPoints, NOT_OPTIONS)
  assert.ok(options.size > 200, `found only ${options.size} options`)
  assert.deepEqual(refusing(options), [], 'declare the parameter as AllowUndefined<…>')
  assert.match(refusing(optionalArguments(program, [samplePath('original')], NOT_OPTIONS)).join(), /Options\.ttl/)
})

test('Required still removes undefined from an exported option type', () => {
  const errors = program.getSemanticDiagnostics(program.getSourceFile(samplePath('required')))
  assert.equal(ts.formatDiagnostics(errors, host), '')
})
