/** The generated pages in docs/api/. */
import assert from 'node:assert/strict'
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { apiPages } from '../../scripts/api-docs/pages.js'
import { printSection } from '../../scripts/api-docs/section.js'
import { ROOT, writeFiles } from '../support/host/packaging.js'
import { anchors, codeBlocks } from '../support/repository/markdown.js'

test('docs/api matches the declarations', () => {
  const directory = join(ROOT, 'docs/api')
  const pages = apiPages(ROOT)
  const written = new Map(readdirSync(directory).map((file) => [file, readFileSync(join(directory, file), 'utf8')]))
  const stale = [...new Set([...pages.keys(), ...written.keys()])].filter(
    (file) => pages.get(file) !== written.get(file),
  )
  assert.deepEqual(stale, [], `out of date: ${stale.join(', ')}. Run: npm run docs:api`)
})

test('a page defines the types that its signatures mention, and omits what callers cannot use', (t) => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-api-docs-'))
  t.after(() => rmSync(root, { recursive: true }))
  writeFiles(root, {
    'package.json': JSON.stringify({
      name: 'p',
      exports: { '.': { types: { default: './a.d.ts' } }, './b': { types: { default: './b.d.ts' } } },
    }),
    'a.d.ts': "export { open, type Open, type Handle } from './inner.js'",
    'b.d.ts': "export declare const handle: import('./inner.js').Handle",
    'inner.d.ts': `
      /** Opens it. */
      export declare function open(options: Options): Open;
      export declare function open(): Open;
      export type Open = Promise<Handle>;
      export interface Options { mode: Mode }
      export type Mode = 'r' | 'w';
      export interface Secret {}
      export declare const KEY: unique symbol;
      export declare class Handle { #private; constructor(secret: Secret); [KEY](): Secret; close(): void; }`,
  })
  const pages = apiPages(root)
  const page = pages.get('p.md') ?? ''
  assert.deepEqual(page.match(/(?<=^## `)\w+/gm), ['open', 'Handle', 'Open', 'Options', 'Mode'])
  assert.match(page, /Opens it\.\n[^#]*\nfunction open\(options: Options\): Open\nfunction open\(\): Open\n/)
  assert.ok(page.includes('Uses [`Options`](p.md#options), [`Open`](p.md#open-1).'))
  assert.ok(page.includes('class Handle {\n  close(): void\n}'))
  assert.match(pages.get('b.md') ?? '', /const handle: Handle\n```\n\nUses \[`Handle`\]\(p\.md#handle\)/)
})

test('the code in docs/api fits in 80 columns, unless a long string prevents it', () => {
  const lines = readdirSync(join(ROOT, 'docs/api'))
    .flatMap((file) => codeBlocks(file, readFileSync(join(ROOT, 'docs/api', file), 'utf8')))
    .flatMap(({ code }) => code.split('\n'))
  assert.ok(lines.length > 1_000)
  assert.deepEqual(
    lines.filter((line) => line.length > 80 && !/'[^']{50,}'$/.test(line)),
    [],
  )
})

test("a member has a heading, a signature and prose, and does not take a type's anchor", () => {
  const code = `interface Store {
  /** Holds if a <b, as in \`a < b\`. */
  traits: StoreTraits
  /**
   * Opens it.
   * @throws {RangeError} if it is full.
   * @example open()
   */
  open(): void
  /** Opens it. */
  open(force: true): void
  plain: string
}`
  const blocks = printSection('Store', '', code, new Map([['StoreTraits', 'a link']])).filter(Boolean)
  const ts = (text: string) => `\`\`\`ts\n${text}\n\`\`\``
  assert.deepEqual(blocks, [
    '## `Store`',
    ts('interface Store'),
    '### `traits` (Store)',
    ts('traits: StoreTraits'),
    'Holds if a &lt;b, as in `a < b`.',
    'Uses a link.',
    '### `open()` (Store)',
    'Opens it.',
    ts('open(): void'),
    'Throws:\n- `RangeError` if it is full.',
    ts('open(force: true): void'),
    '### `plain` (Store)',
    ts('plain: string'),
  ])
  const page = [...blocks, '## `StoreTraits`'].join('\n\n')
  assert.deepEqual([...anchors(page)], ['store', 'traits-store', 'open-store', 'plain-store', 'storetraits'])
})

test('a type links the members that it inherits, but not those that it omits or declares again', (t) => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-api-docs-'))
  t.after(() => rmSync(root, { recursive: true }))
  writeFiles(root, {
    'package.json': JSON.stringify({ name: 'p', exports: { '.': { types: { default: './a.d.ts' } } } }),
    'a.d.ts': `
      export interface A {
        /** Documented. */
        ttlMs: number; omitted: number; again: number; close(): void }
      export interface B extends A { plain: string }
      export interface C extends Omit<B, 'omitted'> { again: 1 }`,
  })
  const [, links] = apiPages(root)
    .get('p.md')
    .match(/## `C`.*Inherited members: (.*?)\.\n/s)
  assert.deepEqual(links.split(', ').sort(), [
    '[`close()`](p.md#close-a)',
    '[`plain`](p.md#b)',
    '[`ttlMs`](p.md#ttlms-a)',
  ])
})

test('an example follows all overloads, appears once, and declares `leases` after its imports', () => {
  const example = ['```ts', 'import {', '  a,', "} from 'a'", '', 'await leases', '  .run<void>(a)', '```']
  const comment = ['/**', 'Runs it.', '@example', ...example].join('\n * ')
  const code = `interface A {\n${comment}\n */\nrun(): void\n${comment}\n */\nrun(a: 1): void\n}`
  assert.deepEqual(printSection('A', '', code, new Map()).filter(Boolean).slice(3), [
    '```ts\nrun(): void\nrun(a: 1): void\n```',
    'Runs it.',
    `Example:

\`\`\`ts
import type { Leases } from 'holdfast'
import {
  a,
} from 'a'

declare const leases: Leases // from connect()

await leases
  .run<void>(a)
\`\`\``,
  ])
})
