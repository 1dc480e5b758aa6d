/** Checks that the written reference covers the whole public API. The generated pages in docs/api/ do not count. */
import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import type ts from 'typescript-5'
import { readEntryPoints } from '../../../scripts/api-docs/entry-points.js'

const root = fileURLToPath(new URL('../../../..', import.meta.url))
const readAll = (directory: string) =>
  readdirSync(join(root, directory), { recursive: true, encoding: 'utf8' })
    .filter((path) => /\.(?:md|ts)$/.test(path))
    .map((path) => readFileSync(join(root, directory, path), 'utf8'))
    .join('\n')

/** These pages are also the reference for their subjects. */
const OTHER_PAGES = ['guides/crontab', 'guides/testing', 'internals/simulator', 'internals/torture'].map((page) =>
  readFileSync(join(root, `docs/${page}.md`), 'utf8'),
)
const reference = [readAll('docs/reference'), readAll('docs/stores'), ...OTHER_PAGES].join('\n')
const code = reference.match(/```.*?```|`[^`]+`/gs) ?? []
const documented = new Set(code.join(' ').match(/\w+/g))
const undocumented = (names: string[]) => [...new Set(names)].filter((name) => !documented.has(name))

const { checker, entryPoints } = readEntryPoints(root)

/** The members of these types must be documented as well. */
const WITH_MEMBERS = /Options$|Error$|^(?:Leases?|LeaseEvent|Holding|Store|StoreTraits|Harness)$/

function memberNames(symbol: ts.Symbol): string[] {
  const type = checker.getDeclaredTypeOfSymbol(symbol)
  return (type.isUnion() ? type.types : [type])
    .flatMap((variant) => variant.getProperties().map((member) => member.name))
    .filter((name) => /^[a-z]/.test(name) && name !== 'stack')
}

test('finds every entry point, and reports a name that is not documented', () => {
  const { exports } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
  assert.equal(entryPoints.length, Object.keys(exports).length - 1)
  assert.deepEqual(undocumented(['createLeases', 'noSuchExport']), ['noSuchExport'])
})

for (const { name, exports } of entryPoints) {
  const symbols = [...exports.values()]

  test(`${name}: every export, option and method is documented`, () => {
    assert.ok(exports.size > 0)
    const members = symbols.filter((symbol) => WITH_MEMBERS.test(symbol.name)).flatMap(memberNames)
    assert.deepEqual(undocumented([...exports.keys(), ...members]), [])
  })

  test(`${name}: every function has an @example`, () => {
    const missing = symbols
      .filter((symbol) => checker.getTypeOfSymbol(symbol).getCallSignatures().length > 0)
      .filter((symbol) => !symbol.getJsDocTags(checker).some((tag) => tag.name === 'example'))
    assert.deepEqual(
      missing.map((symbol) => symbol.name),
      [],
    )
  })
}

/** The exports and the members of exported types, as an editor shows them. */
const hoverable = entryPoints.flatMap(({ name: entry, exports }) =>
  [...exports.values()]
    .flatMap((symbol) => [symbol, ...checker.getDeclaredTypeOfSymbol(symbol).getProperties()])
    .filter((symbol) => symbol.declarations?.some((each) => each.getSourceFile().fileName.includes('/dist/types/')))
    .map((symbol) => ({ entry, symbol })),
)

test('each overload has a doc comment of its own, which an editor shows among the parameter hints', () => {
  const overloaded = hoverable.filter(({ symbol }) => checker.getTypeOfSymbol(symbol).getCallSignatures().length > 1)
  assert.ok(overloaded.some(({ symbol }) => symbol.name === 'run'))
  const bare = overloaded.filter(({ symbol }) =>
    symbol.declarations?.some((each) => !/^\s*\/\*\*/.test(each.getFullText())),
  )
  assert.deepEqual(
    bare.map(({ entry, symbol }) => `${entry} ${symbol.name}`),
    [],
  )
})

test('examples lead neither to the memory store nor to session locks, and a guard advances before it writes', () => {
  const examples = hoverable.flatMap(({ symbol }) =>
    (symbol.declarations ?? [])
      .flatMap((each) => /^\s*\/\*\*(?:(?!\*\/).)*?(@example.*?)\*\//s.exec(each.getFullText())?.[1] ?? [])
      .map((code) => ({ name: symbol.name, code })),
  )
  const matching = (pattern: RegExp) => examples.filter(({ code }) => pattern.test(code))
  const names = (found: typeof examples) => [...new Set(found.map(({ name }) => name))].sort()
  assert.deepEqual(names(matching(/\bmemoryStore\(/)), ['faultyStore', 'memoryStore'])
  assert.deepEqual(names(matching(/\b(?:postgres|mysql)Store\(/)), ['mysqlStore', 'postgresStore'])
  assert.deepEqual(names(matching(/\bconnect\('(?:postgres|mysql):(?![^']*locks=table)/)), [])
  assert.ok(names(matching(/connect\('postgres:.*connect\('redis:/s)).includes('connect'))
  const writing = matching(/Guard\(.*\.(?:write|update)\(lease/s)
  assert.ok(names(writing).includes('postgresGuard'))
  assert.deepEqual(names(writing.filter(({ code }) => !code.includes('.advance(lease'))), [])
})

test('every error code, warning code and environment variable is documented', () => {
  const names = readAll('src').match(/(?<=')(?:ERR_LEASE|HOLDFAST)_\w+(?=')/g) ?? []
  assert.ok(names.length > 15)
  assert.deepEqual(undocumented(names), [])
})

test('every page that a message or a comment names exists', () => {
  const pages = readAll('src').match(/\bdocs\/[\w/-]+\.md/g) ?? []
  assert.ok(pages.includes('docs/stores/redis.md'))
  assert.deepEqual(
    pages.filter((page) => !existsSync(join(root, page))),
    [],
  )
})
