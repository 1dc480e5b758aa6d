/** Fails when the product gains an option or a method that the simulated swarm neither draws nor excludes. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { test } from 'node:test'
import { Leases } from '../../../src/index.js'
import { Acquirer } from '../../../src/patterns/acquirer.js'
import { Semaphore } from '../../../src/patterns/semaphore/semaphore.js'
import { OPTION_NAMES } from '../../support/core/option-names.js'
import { DRAWS, EXCLUDED, OTHER_METHODS, PATTERNS } from '../../support/swarm-simulation/choices.js'
import { allActions, drawPlan } from '../../support/swarm-simulation/plan.js'

const root = new URL('../../../../', import.meta.url)
const read = (path: string) => readFileSync(new URL(path, root), 'utf8')

test('every option is either drawn or excluded with a reason', () => {
  const names = [...new Set(Object.values(OPTION_NAMES).flat())].sort()
  const listed = [...Object.keys(DRAWS), ...Object.keys(EXCLUDED)].sort()
  const missing = names.filter((name) => !listed.includes(name))
  assert.deepEqual(missing, [], `add ${missing} to DRAWS or EXCLUDED in test/support/swarm-simulation/choices.ts`)
  assert.deepEqual(listed, names)
})

test('the seeds pass every option to every method that accepts it', () => {
  const lists = {
    createLeases: ['createLeases'],
    close: ['close'],
    ...Object.fromEntries(
      Object.values(PATTERNS)
        .flatMap(Object.entries)
        .map(([method, list]) => [method, [list]]),
    ),
  }
  for (const [method, own] of Object.entries(lists)) {
    if (method.startsWith('semaphore.')) own.push('semaphore')
    if (/^(read|write)\./.test(method)) own.push('readWrite')
  }
  const missing = new Set(
    Object.entries(lists).flatMap(([method, own]) =>
      own.flatMap((list) =>
        OPTION_NAMES[list].filter((name) => !(name in EXCLUDED)).map((name) => `${method} ${name}`),
      ),
    ),
  )
  const see = (method: string, options = {}) => {
    for (const name in options) missing.delete(`${method} ${name}`)
  }
  for (let seed = 1; seed <= 5_000 && missing.size > 0; seed++) {
    const plan = drawPlan(seed)
    for (const { options, close } of plan.clients) {
      see('createLeases', options)
      see('close', close?.options)
    }
    for (const { method, options, lock } of allActions(plan)) see(method, { ...options, ...lock })
  }
  assert.deepEqual([...missing], [])
})

test('every method is either a drawn call or named with its role', () => {
  const methodsOf = (type, prefix = '') =>
    Object.getOwnPropertyNames(type.prototype).flatMap((name) => (name === 'constructor' ? [] : prefix + name))
  const methods = [
    ...methodsOf(Leases),
    ...methodsOf(Semaphore, 'semaphore.'),
    ...['semaphore.', 'read.', 'write.'].flatMap((prefix) => methodsOf(Acquirer, prefix)),
    'schedule',
  ]
  assert.deepEqual(
    [...Object.values(PATTERNS).flatMap(Object.keys), ...Object.keys(OTHER_METHODS)].sort(),
    methods.sort(),
  )
})

test('OPTION_NAMES has every list with which the core validates options', () => {
  const known = read('test/support/core/option-names.ts')
  const validation =
    /(?:knownOptions|checkCallOptions|optionsAndWork<.*>)\(\s*'(\w+)',\s+(?:(?:options|given|progress), )?([^,)]+)/g
  const files = ['src/core/', 'src/patterns/', 'src/jobs/'].flatMap((directory) =>
    readdirSync(new URL(directory, root), { recursive: true }).map((file) => directory + file),
  )
  const uses = [...files, 'src/leases.ts']
    .filter((file) => file.endsWith('.ts'))
    .flatMap((file) => [...read(file).matchAll(validation)])
  assert.ok(uses.length >= 15, `found only ${uses.length} validations`)
  assert.deepEqual(
    uses.filter(([, , list]) => !known.includes(`: ${list},`)).map(([, method]) => method),
    [],
  )
  const [declaration] = /interface CloseOptions \{[^}]*/.exec(read('src/core/drain.ts'))
  assert.deepEqual(
    [...declaration.matchAll(/readonly (\w+)/g)].map(([, name]) => name),
    OPTION_NAMES.close,
  )
})
