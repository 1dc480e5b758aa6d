import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import {
  type Files,
  importDirections,
  maxLineLength,
  noConsole,
  noMachinePaths,
  noStoreBranches,
  type Rule,
  sqlGuardOrder,
  storesComplete,
  timeOnlyInEnvironment,
} from '../../support/repository/tidy-rules.js'

const root = fileURLToPath(new URL('../../../..', import.meta.url))

/** Every text file that belongs to the project. */
function readFiles(): Files {
  const files = new Map<string, string>()
  const visit = (directory: string) => {
    for (const entry of readdirSync(join(root, directory), { withFileTypes: true })) {
      const path = directory ? `${directory}/${entry.name}` : entry.name
      if (['node_modules', 'dist', '.git'].includes(entry.name) || path === 'results/latest') continue
      if (entry.isDirectory()) visit(path)
      if (entry.isFile() && !/\.(?:tgz|log|db|png)$/.test(path)) files.set(path, readFileSync(join(root, path), 'utf8'))
    }
  }
  visit('')
  return files
}

const files = readFiles()

/** Tests a rule on the repository, on samples that violate it, and on samples that do not. */
function rule(
  name: string,
  check: Rule,
  plants: { invalid: [path: string, text: string][]; valid?: [string, string][] },
) {
  describe(name, () => {
    test('holds', () => {
      assert.deepEqual(check(files), [])
    })
    for (const [path, text] of plants.invalid) {
      test(`control: finds ${JSON.stringify(text.slice(0, 60))} in ${path}`, () => {
        assert.notDeepEqual(check(new Map([[path, text]])), [])
      })
    }
    for (const [path, text] of plants.valid ?? []) {
      test(`control: allows ${JSON.stringify(text.slice(0, 60))} in ${path}`, () => {
        assert.deepEqual(check(new Map([[path, text]])), [])
      })
    }
  })
}

rule("the SQL guards' directories import each other in one order", sqlGuardOrder, {
  invalid: [
    ['src/fencing/sql/join/planted.ts', "import { Gate } from '../orm/gate.js'"],
    ['src/fencing/sql/join/planted.ts', "import type { Steps } from '../each/batch.js'"],
    ['src/fencing/sql/planted/x.ts', "import { Gate } from '../orm/gate.js'"],
  ],
  valid: [['src/fencing/sql/orm/planted.ts', "import { runOpener } from '../join/opener.js'"]],
})

rule('imports go one way', importDirections, {
  invalid: [
    ['src/core/planted.ts', "import { memoryStore } from '../stores/memory.js'"],
    ['src/core/planted.ts', "import type { MemoryStore } from '../stores/memory.js'"],
    ['src/core/planted.ts', "export * from '../stores/memory.js'"],
    ['src/core/planted.ts', "export {\n  memoryStore,\n} from '../stores/memory.js'"],
    ['src/core/planted.ts', "import '../stores/memory.js'"],
    ['src/core/planted.ts', "const load = () => import('../stores/memory.js')"],
    ['src/core/planted.ts', "const text = `${await import('../stores/memory.js')}`"],
    ['src/core/planted.ts', 'const load = (name: string) => import(name)'],
    ['src/core/planted.ts', "import { run } from '../cli/main.js'"],
    ['src/errors.ts', "import { createLeases } from './leases.js'"],
    ['src/stores/planted.ts', "import { createLeases } from '../leases.js'"],
    ['src/stores/planted/deep/er.ts', "import { createLeases } from '../../../leases.js'"],
    ['src/verification/faults/planted.ts', "import { memoryStore } from '../../stores/memory.js'"],
    ['src/verification/simulation/planted.ts', "import { main } from '../../cli/main.js'"],
    ['src/verification/planted/x.ts', 'export const x = 1'],
    ['src/integrations/metrics/planted.ts', "import { torture } from '../../../lab/torture/run.js'"],
    ['src/cli/planted.ts', "import { LAUNCH_KINDS } from '../../lab/torture/names.js'"],
    ['src/cli/planted.ts', "import { simulate } from '../../lab/cli/simulate/command.js'"],
    ['src/verification/testing/planted.ts', "import { play } from '../../../lab/simulation/index.js'"],
    ['lab/torture/planted.ts', "import { say } from '../../src/cli/output/output.js'"],
    ['lab/torture/planted.ts', "import { draw } from '../soak/swarm/draw.js'"],
    ['lab/planted/x.ts', 'export const x = 1'],
    ['src/display/planted.ts', "import { connectWithThread } from '../connect/thread/connect.js'"],
    ['src/fencing/planted.ts', "import { createLeases } from '../leases.js'"],
    ['src/core/planted.ts', "import type { Jobs } from '../jobs/jobs.js'"],
    ['src/core/planted.ts', "import { runAll } from '../patterns/group.js'"],
    ['src/patterns/planted.ts', "import { once } from '../jobs/run/once.js'"],
    ['src/jobs/planted.ts', "import { runAll } from '../patterns/group.js'"],
    ['src/jobs/planted.ts', "import { Calendar } from './schedule/calendar.js'"],
    ['src/jobs/planted.ts', "import { Cron } from 'croner'"],
    ['src/planted.ts', 'export const x = 1'],
    ['src/planted/x.ts', 'export const x = 1'],
    ['src/core/planted.ts', "import Database from 'better-sqlite3'"],
    ['src/stores/planted.ts', "import type Database from 'better-sqlite3'"],
    ['src/stores/planted.ts', "import { DatabaseSync } from 'node:sqlite'"],
  ],
  valid: [
    ['src/core/planted.ts', "import { sleep } from '../runtime/environment.js'\nimport { join } from 'node:path'"],
    ['src/core/planted.ts', "// import { memoryStore } from '../stores/memory.js'"],
    ['src/core/planted.ts', 'const help = "import { memoryStore } from \'../stores/memory.js\'"'],
    ['src/core/planted.ts', "const help = `say ${1 + 1} import { memoryStore } from '../stores/memory.js'`"],
    ['src/core/planted.ts', "const odd = /['\"]/\n/* import '../stores/memory.js' */"],
    ['src/stores/planted.ts', "const load = () => import('better-sqlite3')"],
    [
      'src/fencing/planted.ts',
      "import type { Lease } from '../core/lease.js'\nimport { StaleFenceError } from '../errors.js'",
    ],
    ['src/cli/planted.ts', "import { memoryStore } from '../stores/memory.js'"],
    ['src/cli/planted.ts', "import { TORTURE } from '../../lab/cli/index.js'"],
  ],
})

rule('only src/runtime uses real time, timers and randomness', timeOnlyInEnvironment, {
  invalid: [
    ['src/core/planted.ts', 'const now = Date.now()'],
    ['src/core/planted.ts', 'const now = +new Date()'],
    ['src/core/planted.ts', 'const now = +new Date( )'],
    ['src/core/planted.ts', 'const now = new Date'],
    ['src/core/planted.ts', 'const text = new Date(Date.now())'],
    ['src/core/planted.ts', 'const now = Date()'],
    ['src/core/planted.ts', 'const now = performance.now()'],
    ['src/cli/planted.ts', 'setTimeout(() => {}, 10)'],
    ['lab/torture/planted.ts', 'setTimeout(() => {}, 10)'],
    ['src/core/planted.ts', 'const text = `${setInterval(f, 1)}`'],
    ['src/core/planted.ts', 'setImmediate(() => {})'],
    ['src/core/planted.ts', 'globalThis.setTimeout(f)'],
    ['src/core/planted.ts', 'const now = process.hrtime.bigint()'],
    ['src/core/planted.ts', "import { uptime } from 'node:os'\nconst now = uptime()"],
    ['src/core/planted.ts', 'const signal = AbortSignal.timeout(5)'],
    ['src/core/planted.ts', 'Atomics.wait(cells, 0, 0, 5)'],
    ['src/core/planted.ts', 'const jitter = Math.random()'],
    ['src/core/planted.ts', "import { randomBytes } from 'node:crypto'"],
    ['src/core/planted.ts', 'const id = crypto.randomUUID()'],
    ['src/core/planted.ts', "import * as later from 'node:timers/promises'"],
    ['src/core/planted.ts', "import * as later from 'timers'"],
    ['src/core/planted.ts', "const clock = await import('node:perf_hooks')"],
    ['src/stores/planted.ts', "const sql = `select unixepoch('now')`"],
  ],
  valid: [
    ['src/core/planted.ts', '// Date.now() would be wrong here\nqueueMicrotask(f)'],
    ['src/core/planted.ts', "const hint = 'setTimeout(f, 1)'"],
    ['src/core/planted.ts', 'const seen = environment.clock.now()'],
    ['src/core/planted.ts', 'const text = new Date(seen).toISOString()'],
  ],
})

rule('lines have at most 120 columns', maxLineLength, {
  invalid: [['src/core/planted.ts', `// ${'x'.repeat(118)}`]],
  valid: [['src/core/planted.ts', `// https://example.com/${'x'.repeat(120)}`]],
})

rule('the library prints nothing', noConsole, {
  invalid: [['src/core/planted.ts', "console.log('here')"]],
  valid: [
    ['src/cli/planted.ts', "console.log('data')"],
    ['src/core/planted.ts', '/** `console.log(lease)` hides the owner. */'],
  ],
})

rule('no file contains a machine-specific path', noMachinePaths, {
  invalid: [
    ['docs/planted.md', `see /${'work'}/main`],
    ['.ci/planted', `cd /${'root'}/x`],
    ['package-lock.json', `"${'resolved'}": "https://example.org/x.tgz"`],
  ],
  valid: [['docs/planted.md', `see docs/${'work'}/main and ./${'root'}/x`]],
})

rule('every store has its test, page, export and row in the table of stores', storesComplete, {
  invalid: [
    ['src/stores/planted.ts', 'export const plantedStore = 1'],
    ['src/stores/planted/index.ts', 'export const plantedStore = 1'],
  ],
})

test('control: each missing part of a store is named', () => {
  const complete: [string, string][] = [
    ['src/stores/planted.ts', ''],
    ['test/unit/planted/conformance.test.ts', ''],
    ['docs/stores/planted.md', '# planted'],
    ['package.json', JSON.stringify({ exports: { './planted': './dist/src/stores/planted.js' } })],
    ['docs/stores/README.md', '| `plantedStore()` | `holdfast/planted` |'],
  ]
  assert.deepEqual(storesComplete(new Map(complete)), [])
  for (const [path] of complete.slice(1)) {
    const problems = storesComplete(new Map(complete.filter(([each]) => each !== path)))
    assert.equal(problems.length, 1, `without ${path}: ${problems.join(', ')}`)
  }
  const shared = complete.map(([path, text]): [string, string] =>
    path === 'docs/stores/planted.md' ? ['docs/stores/other.md', '# Other and planted'] : [path, text],
  )
  assert.deepEqual(storesComplete(new Map(shared)), [])
})

test('control: a store without a server needs its section', () => {
  const without = new Map([...files, ['docs/guides/testing.md', '# Testing']])
  assert.deepEqual(storesComplete(without), ['src/stores/memory: lacks a docs page'])
})

rule('the core and the CLI do not branch on a store', noStoreBranches, {
  invalid: [
    ['src/core/planted.ts', "if (store.name === 'redis') run()"],
    ['src/cli/planted.ts', "const isCluster = kind.includes('redis-cluster')"],
    ['src/cli/planted.ts', 'const isRedis = /^redis/.test(store.name)'],
    ['src/cli/planted.ts', "import { RedisStore } from '../stores/redis/store.js'"],
  ],
  valid: [
    ['src/core/planted.ts', "/** Such as 'redis'. */"],
    ['src/cli/planted.ts', "const example = 'holdfast ls --store redis://cache'"],
    ['src/connect/planted.ts', "if (store.kind === 'redis') run()"],
  ],
})
