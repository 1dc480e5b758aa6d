/** Checks that every public name has a doc comment, and that the manual has what a message or a search leads to. */
import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import type ts from 'typescript-5'
import { readEntryPoints } from '../../../scripts/api-docs/entry-points.js'
import { anchors } from '../../support/repository/markdown.js'
import { readShipped } from '../../support/repository/shipped.js'

const root = fileURLToPath(new URL('../../../..', import.meta.url))
const readAll = (directory: string) =>
  readdirSync(join(root, directory), { recursive: true, encoding: 'utf8' })
    .filter((path) => /\.(?:md|ts)$/.test(path))
    .map((path) => readFileSync(join(root, directory, path), 'utf8'))
    .join('\n')

const source = readShipped(/\.(?:md|ts)$/)
  .map(({ text }) => text)
  .join('\n')
const cliReference = readFileSync(join(root, 'docs/api/cli.md'), 'utf8')
const manual = [...['docs/reference', 'docs/stores', 'docs/guides'].map(readAll), cliReference].join('\n')
const documented = new Set((manual.match(/```.*?```|`[^`]+`/gs) ?? []).join(' ').match(/\w+/g))
const undocumented = (names: string[]) => [...new Set(names)].filter((name) => !documented.has(name))

const { checker, entryPoints } = readEntryPoints(root)

/** The members of these types must be documented as well. */
const WITH_MEMBERS = /Options$|Error$|^(?:Leases?|LeaseEvent|Holding|Store|StoreTraits|Harness)$/

/** A member needs a comment of its own, unless the comment of its type names it. */
function unexplainedMembers(symbol: ts.Symbol): string[] {
  const type = checker.getDeclaredTypeOfSymbol(symbol)
  const comment = symbol
    .getDocumentationComment(checker)
    .map(({ text }) => text)
    .join('')
  return (type.isUnion() ? type.types : [type])
    .flatMap((variant) => variant.getProperties())
    .filter((member) => /^[a-z]/.test(member.name) && isOurs(member) && lacksComment(member))
    .filter((member) => !comment.includes(`\`${member.name}\``))
    .map((member) => `${symbol.name}.${member.name}`)
}

const isOurs = (symbol: ts.Symbol) =>
  symbol.declarations?.some((each) => each.getSourceFile().fileName.includes('/dist/types/'))
const lacksComment = (symbol: ts.Symbol) => symbol.getDocumentationComment(checker).length === 0

test('finds every entry point, and reports a name that is not documented', () => {
  const { exports } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
  assert.equal(entryPoints.length, Object.keys(exports).length - 1)
  assert.deepEqual(undocumented(['createLeases', 'noSuchExport']), ['noSuchExport'])
  // The parameters of a function are symbols too, and this one has no comment.
  const create = entryPoints.find(({ name }) => name === 'holdfast').exports.get('createLeases')
  assert.equal(lacksComment(create), false)
  assert.ok(checker.getTypeOfSymbol(create).getCallSignatures()[0].parameters.some(lacksComment))
})

for (const { name, exports } of entryPoints) {
  const symbols = [...exports.values()]

  test(`${name}: every export, option and method has a doc comment`, () => {
    assert.ok(exports.size > 0)
    const members = symbols.filter((symbol) => WITH_MEMBERS.test(symbol.name)).flatMap(unexplainedMembers)
    assert.deepEqual([...symbols.filter(lacksComment).map((symbol) => symbol.name), ...members], [])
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
    .filter(isOurs)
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
  assert.deepEqual(
    names(matching(/\bconnect\([\s*]*'(?:postgres|mysql):[^']*(?:locks=session|fencing=none|pooler=session)/)),
    [],
  )
  assert.ok(names(matching(/connect\([\s*]*'postgres:.*connect\('redis:/s)).includes('connect'))
  const writing = matching(/Guard\(.*\.(?:write|update)\(lease/s)
  assert.ok(names(writing).includes('postgresGuard'))
  assert.deepEqual(names(writing.filter(({ code }) => !code.includes('.advance(lease'))), [])
})

test('every error code, warning code and environment variable is documented', () => {
  const names = source.match(/(?<=')(?:ERR_LEASE|HOLDFAST)_\w+(?=')/g) ?? []
  assert.ok(names.length > 15)
  assert.deepEqual(undocumented(names), [])
})

test('every error code and warning code has a heading in the reference', () => {
  const variables = new Set([
    ...(readAll('docs/reference') + cliReference).match(/(?<=^\| `)HOLDFAST_\w+/gm),
    'HOLDFAST_TUNE_DIRECTORY',
  ])
  const codes = new Set(source.match(/(?<=')(?:ERR_LEASE|HOLDFAST)_\w+(?=')/g))
  const headings = anchors(readFileSync(join(root, 'docs/reference/errors.md'), 'utf8'))
  assert.ok(codes.has('HOLDFAST_LONG_TTL') && !variables.has('HOLDFAST_LONG_TTL'))
  assert.deepEqual(
    [...codes].filter((code) => !variables.has(code) && !headings.has(code.toLowerCase())),
    [],
  )
})

/** Installed releases go on printing these, whatever the source says today. */
const IN_RELEASED_MESSAGES = [
  'docs/guides/one-key-per-entity.md',
  'docs/stores/README.md#changing-stores',
  'docs/stores/README.md#restart-grace-period',
  'docs/stores/redis.md#restart-grace-period',
]

test('every page and heading that a message or a comment names exists', () => {
  const exists = (link: string) => {
    const [page, anchor] = link.split('#')
    if (!existsSync(join(root, page))) return false
    return anchor === undefined || anchors(readFileSync(join(root, page), 'utf8')).has(anchor)
  }
  const links = source.match(/\bdocs\/[\w/-]+\.md(?:#[\w-]+)?/g) ?? []
  assert.ok(links.includes('docs/stores/redis.md') && !exists('docs/stores/redis.md#no-such-heading'))
  assert.deepEqual(
    [...links, ...IN_RELEASED_MESSAGES].filter((link) => !exists(link)),
    [],
  )
})
