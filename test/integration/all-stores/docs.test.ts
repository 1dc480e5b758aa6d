/**
 * Runs the code blocks of the documentation, each in an empty directory, and the `@example` blocks in the source.
 *
 * - `sh` runs under `sh -eu` with the built `holdfast` command. Other shell names are rejected, so none is missed.
 * - `ts` is type-checked and run. `js` is only run. Other languages are ignored.
 *
 * An HTML comment before a block changes this:
 *
 * - `<!-- exits: N -->`: the last command must exit with N.
 * - `<!-- not run: reason -->`: only type-check. `<!-- not checked: reason -->`: ignore the block.
 * - `<!-- given: code -->`: prepend hidden setup code.
 * - `<!-- setup: name -->`: surround a program with the hidden code of that name in `SETUPS`.
 * - `<!-- prints: pattern -->`: a line of stdout must match this regular expression.
 * - `<!-- stays up: pattern -->`: the same for a program that runs until it is stopped. Its cron expression is replaced
 *   by one that matches every second. When the line appears, the program gets SIGTERM and must exit with 0.
 *   A `ts` or `js` block must do the same on SIGINT.
 *
 * A program that listens for SIGTERM runs beside an HTTP server.
 *
 * An `@example` has no marks. Each is type-checked, and may use `leases` without declaring it. It is also run if it
 * does that or names one of the test servers, unless it opens a port. Its copy in docs/api must type-check as printed.
 */
import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, dirname, join, relative } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { takesLeases } from '../../../scripts/api-docs/examples.js'
import { Leases } from '../../../src/index.js'
import { consumerTool, passedInVitest, run, writeFiles } from '../../support/host/packaging.js'
import { IS_SAMPLE } from '../../support/host/sample.js'
import { anchors, type CodeBlock, codeBlocks, everySecond, links } from '../../support/repository/markdown.js'
import { readShipped } from '../../support/repository/shipped.js'
import { etcdCluster } from '../../support/servers/etcd.js'
import { establishedMariadb } from '../../support/servers/mariadb.js'
import { mongodbServer } from '../../support/servers/mongodb.js'
import { establishedPostgres } from '../../support/servers/postgres.js'
import { establishedRedis } from '../../support/servers/redis.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'

const root = fileURLToPath(new URL('../../../..', import.meta.url))

/** Commands that are never run, with the reason. */
const NEVER_RUN: readonly (readonly [RegExp, string])[] = [
  [/^npm (?:install|i|ci)\b[^&|;]*$/, 'installs packages'],
  [/^(?:npm install && )?npm (?:run \S+|test)(?: |$)/, 'is, or contains, the run that this test belongs to'],
  [/^(?:sudo )?apt(?:-get)? install\b[^&|;]*$/, 'installs packages'],
]
const MARKS = ['not run', 'not checked', 'given', 'setup', 'exits', 'prints', 'stays up']

const LEASES = `import { createLeases } from 'holdfast'
import { memoryStore } from 'holdfast/memory'
const leases = createLeases(memoryStore(), {
  onWarning({ code, message }) {
    console.error(message)
    if (/DEADLOCK|AMBIGUOUS|DUPLICATE|SLOT_|ARGUMENT/.test(code)) process.exit(1)
  },
})
`
const SCHEDULE = `import { schedule } from 'holdfast/cron'\n${LEASES}`
const connected = (declaration: string) => `import { connect as connectForTest } from 'holdfast/connect'
${declaration} leases = await connectForTest('postgres://postgres@localhost:5432/postgres', {
  namespace: crypto.randomUUID(),
  onWarning({ code, message }) {
    console.error(message)
    if (/DEADLOCK|AMBIGUOUS|DUPLICATE|SLOT_|ARGUMENT|ELECTION_/.test(code)) process.exit(1)
  },
})
`
/** The code before and after the fragments that have a `setup` mark. A warning of misuse fails the example. */
const SETUPS: Record<string, { readonly before: string; readonly after?: string }> = {
  leases: { before: LEASES, after: 'await leases.close()' },
  // For a fragment that starts a schedule and stays up.
  scheduler: {
    before: `${SCHEDULE}
      for (const signal of ['SIGTERM', 'SIGINT']) process.once(signal, () => leases.close({ drainMs: 15_000 }))`,
  },
  // For a batch job on Drizzle, which prints its outcome. Each has a resource of its own, because its store is new.
  batch: {
    before: `${SCHEDULE}
      import { drizzle } from 'drizzle-orm/node-postgres'
      import { integer, pgTable, text } from 'drizzle-orm/pg-core'
      import { drizzleTransactions, postgresGuard } from 'holdfast/fencing'
      import pg from 'pg'
      const connectionString = 'postgres://postgres@localhost:5432/postgres'
      const pool = new pg.Pool({ connectionString, options: '-c search_path=batch', allowExitOnIdle: true })
      const db = drizzle(pool)
      let guard = postgresGuard(drizzleTransactions(db), { resource: crypto.randomUUID() })
      const customers = pgTable('customers', { id: integer() })
      const invoices = pgTable('invoices', { id: text(), status: text() })
      const orders = pgTable('orders', { id: integer(), total: integer() })
      const pay = async () => {}
      leases.observeJobs(({ key, outcome }) => console.log(key, outcome))
      for (const signal of ['SIGTERM', 'SIGINT']) process.once(signal, () => leases.close({ drainMs: 15_000 }))`,
  },
  // For an `@example`. Each has a namespace of its own, because several use the same keys.
  connected: { before: connected('await using') },
  'connected, staying up': { before: connected('const') },
  // The job `invoices` has a schedule and a replica, has succeeded once, and is not due.
  job: {
    before: `${SCHEDULE}
      await leases.once('invoices', { slot: 'first' }, () => {})
      schedule(leases, 'invoices', { cron: '0 0 29 2 *', timeZone: 'UTC', idlePollMs: 1_000 }, () => {})
      while (!(await leases.history('invoices'))?.schedule || (await leases.replicas()).length === 0)
        await new Promise((resolve) => setTimeout(resolve, 20))`,
    after: 'await leases.close()',
  },
}
/** Most replicas are web servers. A signal listener replaces the default exit, so an example must exit itself. */
const SERVER = "(await import('node:http')).createServer().listen(0, '127.0.0.1');"
const handlesShutdown = (block: CodeBlock) => block.code.includes("'SIGTERM'")
const TESTING_GUIDE = 'docs/guides/testing.md'
const SHELLS = ['bash', 'shell', 'console', 'shell-session', 'zsh', 'terminal']

const pages = new Map(
  readdirSync(root, { encoding: 'utf8' })
    .concat(readdirSync(join(root, 'docs'), { recursive: true, encoding: 'utf8' }).map((path) => `docs/${path}`))
    .concat('examples/recipes.md')
    .filter((path) => path.endsWith('.md'))
    .sort()
    .map((path) => [path, readFileSync(join(root, path), 'utf8')] as const),
)
const postgres = await establishedPostgres()
const mariadb = await establishedMariadb()
// The examples of session locks use this database, because the two kinds of locks refuse each other.
for (const server of [postgres, mariadb]) await server.sql('CREATE DATABASE shop')
await postgres.sql('CREATE TABLE accounts AS SELECT 7 AS id, 0 AS balance')
await postgres.sql(`CREATE SCHEMA batch;
  CREATE TABLE batch.customers AS SELECT 1 AS id;
  CREATE TABLE batch.invoices (id text, status text);
  CREATE TABLE batch.orders AS SELECT 1 AS id, 2 AS net, 3 AS tax, 0 AS total;
  CREATE TABLE batch.schedules AS SELECT 1 AS id, '@daily' AS cron, 'UTC' AS zone, to_timestamp(0) AS due`)
/** Test servers that replace the default addresses in the examples. */
const SERVERS = [
  ['localhost:6379', await establishedRedis()],
  ['localhost:6380', await establishedRedis()],
  ['localhost:6381', await establishedRedis()],
  ['localhost:6382', await establishedRedis()],
  ['localhost:5432', postgres],
  ['localhost:2379', await etcdCluster()],
  ['localhost:3306', mariadb],
  ['localhost:2181', await zookeeperServer()],
  ['localhost:27017', await mongodbServer()],
] as const
after(() => Promise.all(SERVERS.map(([, server]) => server.end())))
/** A quorum is not ready while the other examples use one of its members as a single server. */
const withOwnMembers = (text: string): string =>
  text.replace(/localhost:6379(?=',\s+'redis:\/\/localhost:6380)/g, 'localhost:6382')
const withTestServers = (text: string): string =>
  SERVERS.reduce((all, [name, server]) => all.replaceAll(name, `127.0.0.1:${server.port}`), withOwnMembers(text))
const blocks = [...pages].flatMap(([page, text]) => codeBlocks(page, withTestServers(text)))

let directory = ''
before(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-docs-'))
  mkdirSync(join(directory, 'bin'))
  const command = join(root, 'dist/bundle/cli/main.js')
  const script = (text: string) => `#!/bin/sh\n${text}\n`
  writeFileSync(join(directory, 'bin/holdfast'), script(`exec "${process.execPath}" "${command}" "$@"`), {
    mode: 0o755,
  })
  const npx = `[ "$1 $2" = "--no-install holdfast" ] || { echo "unexpected: npx $*" >&2; exit 1; }\nshift\nexec "$@"`
  writeFileSync(join(directory, 'bin/npx'), script(npx), { mode: 0o755 })
  mkdirSync(join(directory, 'node_modules/@types'), { recursive: true })
  symlinkSync(root, join(directory, 'node_modules/holdfast'))
  for (const name of [
    '@types/node',
    'undici-types',
    'prom-client',
    'ioredis',
    'redis',
    'pg',
    '@types/pg',
    '@aws-sdk',
    'mysql2',
    'mongodb',
    'fastify',
    'hono',
    'kysely',
    'knex',
    'drizzle-orm',
  ]) {
    symlinkSync(join(root, 'node_modules', name), join(directory, 'node_modules', name))
  }
  for (const name of ['@nestjs', 'better-sqlite3', 'redlock', 'redis-semaphore', 'postgres', 'rxjs']) {
    symlinkSync(join(root, 'tools/consumers/node_modules', name), join(directory, 'node_modules', name))
  }
})
after(() => rmSync(directory, { recursive: true, force: true }))

/** Runs a command in a new directory. Returns a description of the failure, or null. */
async function problemRunning(
  block: CodeBlock,
  command: string,
  args: string[],
  stop = 'SIGTERM',
): Promise<string | null> {
  const cwd = mkdtempSync(join(directory, 'run-'))
  const env: NodeJS.ProcessEnv = {
    PATH: `${join(directory, 'bin')}${delimiter}${process.env.PATH}`,
    HOME: cwd,
    TMPDIR: cwd,
  }
  const staysUp = block.marks.get('stays up')
  const output = new RegExp(staysUp ?? block.marks.get('prints') ?? '', 'm')
  const child = spawn(command, args, { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] })
  const timeout = setTimeout(() => {
    child.kill('SIGKILL')
    // A background process of the example can keep the pipes open.
    child.stdout.destroy()
    child.stderr.destroy()
  }, 60_000)
  let stdout = ''
  let stderr = ''
  child.stdout.setEncoding('utf8').on('data', (text) => {
    stdout += text
    if (staysUp && !child.killed && output.test(stdout)) child.kill(stop)
  })
  child.stderr.setEncoding('utf8').on('data', (text) => {
    stderr += text
  })
  const [status, signal] = await once(child, 'close').finally(() => clearTimeout(timeout))

  const problem = (what: string) => `${block.page}:${block.line}: ${what}\n${stdout}${stderr}`
  const expected = Number(block.marks.get('exits') ?? 0)
  if (status !== expected) return problem(`ended with ${status ?? signal}, not ${expected}`)
  if (/has tables that are not the store/.test(stdout + stderr)) return problem('shares a SQLite file by its path')
  return output.test(stdout) ? null : problem(`did not print ${output}`)
}

const codeOf = (block: CodeBlock) => (block.marks.has('stays up') ? everySecond(block.code) : block.code)

async function problemInShell(block: CodeBlock): Promise<string | null> {
  const lines = block.code.split('\n').map((line) => line.replace(/\s+#.*$/, '').trim())
  const commands = lines.filter((line) => line && !line.startsWith('#'))
  if (commands.every((line) => NEVER_RUN.some(([pattern]) => pattern.test(line)))) return null
  // Only the last command may return the expected code. An earlier failure exits with 199.
  const code = codeOf(block)
  const last = code.trimEnd().replaceAll('\\\n', '  ').lastIndexOf('\n') + 1
  const earlier = `${block.marks.get('given') ?? ''}\n${code.slice(0, last)}`
  // With `exec`, the signal reaches the command instead of the shell.
  const exec = block.marks.has('stays up') ? 'exec ' : ''
  const script = `trap '[ $? = 0 ] || exit 199' EXIT\n${earlier}\ntrap - EXIT\n${exec}${code.slice(last)}`
  return problemRunning(block, 'sh', ['-eu', '-c', script])
}

/** Compiles each block as a separate module, named after its page and line. */
function compile(programs: readonly CodeBlock[]): { outputOf(block: CodeBlock): string; errors: string[] } {
  const project = mkdtempSync(join(directory, 'project-'))
  const nameOf = (block: CodeBlock) => `${block.page.replace(/\W/g, '_')}_${block.line}`
  for (const block of programs) {
    const name = block.marks.get('setup')
    const setup = name === undefined ? undefined : (SETUPS[name] ?? assert.fail(`${block.page}: no setup "${name}"`))
    const before = [
      handlesShutdown(block) ? SERVER : '',
      withTestServers(setup?.before ?? ''),
      block.marks.get('given'),
    ]
    const source = [...before, codeOf(block), setup?.after, 'export {}\n'].join('\n')
    writeFileSync(join(project, `${nameOf(block)}.m${block.language}`), source)
  }
  // The examples only need this module to be declared.
  writeFileSync(join(project, 'drivers.d.ts'), "declare module 'better-sqlite3'\n")
  const options = {
    target: 'ES2022',
    module: 'nodenext',
    lib: ['ES2023', 'ESNext.Disposable'],
    types: ['node'],
    allowJs: true,
    strict: true,
    exactOptionalPropertyTypes: true,
    experimentalDecorators: true,
    outDir: 'out',
  }
  writeFileSync(join(project, 'tsconfig.json'), JSON.stringify({ compilerOptions: options }))
  const tsc = join(root, 'node_modules/typescript/bin/tsc')
  const { stdout } = spawnSync(process.execPath, [tsc, '-p', project], { cwd: project, encoding: 'utf8' })
  // Drizzle's own declarations compile only with skipLibCheck, which would also skip holdfast's.
  const errors = stdout.split('\n').filter((line) => line.includes('error TS') && !/^\S*\/drizzle-orm\//.test(line))
  return { outputOf: (block) => join(project, 'out', `${nameOf(block)}.mjs`), errors }
}

/** A sample runs only the README, the pages directly in docs/, the guides and the recipes. It type-checks all pages. */
const isInSample = ({ page }: CodeBlock) => !/^docs\/(?!guides)\w+\//.test(page)
const isRun = (block: CodeBlock) => !block.marks.has('not run') && (!IS_SAMPLE || isInSample(block))
/** The blocks in docs/api are declarations, which come from the compiler, and copies of each `@example`. */
const isProgram = (block: CodeBlock) =>
  ['ts', 'js'].includes(block.language) && !block.page.startsWith('docs/api/') && !block.marks.has('not checked')

describe('every block of code in the documentation', () => {
  test('names its language, and says why when it is not run', () => {
    const unnamed = blocks.filter((block) => block.language === '' || SHELLS.includes(block.language))
    const unreasoned = blocks.filter((block) => [...block.marks.values()].includes(''))
    const unknown = blocks.filter((block) => [...block.marks.keys()].some((mark) => !MARKS.includes(mark)))
    const at = (wrong: CodeBlock[]) => wrong.map(({ page, line, language }) => `${page}:${line} ${language}`)
    assert.deepEqual(at(unnamed), [], 'write sh for a shell, text for what is not code')
    assert.deepEqual(at(unreasoned), [], 'a mark needs a reason')
    assert.deepEqual(at(unknown), [], 'no such mark')
  })

  test('in the manual fits in 80 columns, unless it is output', () => {
    const manual = [...pages].filter(([page]) => /^(?:README|examples|docs\/(?!api|internals))/.test(page))
    const wide = manual
      .flatMap(([page, text]) => codeBlocks(page, text))
      .filter(({ language, code }) => language !== 'text' && /^.{81}/m.test(code))
    assert.deepEqual(
      wide.map(({ page, line }) => `${page}:${line}`),
      [],
    )
  })

  test('that starts a schedule must be seen to run its job', () => {
    // The times in a crontab file cannot be replaced here. `test/local/cli/cron-file.test.ts` runs such files.
    const originals = [...blocks.filter(({ page }) => !page.startsWith('docs/api/')), ...examples]
    const schedules = originals.filter((block) => /\bschedule\(leases,|^holdfast cron (?!--file)/m.test(block.code))
    const unobserved = schedules
      .filter((block) => block.page !== TESTING_GUIDE) // Its tests run below, and assert what the job did.
      .filter((block) => !block.marks.has('stays up') || block.marks.has('not run'))
    assert.ok(schedules.some((block) => block.page === 'README.md'))
    assert.deepEqual(
      unobserved.map(({ page, line }) => `${page}:${line}`),
      [],
    )
  })

  test('that shuts down is run, and leaves a TTL of 10 s within 30 s', () => {
    const shutdowns = blocks.filter((block) => isProgram(block) && handlesShutdown(block))
    assert.ok(shutdowns.some((block) => block.page === 'README.md'))
    assert.deepEqual(
      shutdowns.filter((block) => !isRun(block)),
      [],
    )
    for (const { page, code } of blocks)
      for (const [, ms] of code.matchAll(/close\(\{ drainMs: ([\d_]+)/g))
        assert.ok(Number(ms.replaceAll('_', '')) + 10_000 < 30_000, `${page}: drainMs is ${ms}`)
  })

  for (const block of blocks.filter((each) => each.language === 'sh' && isRun(each))) {
    test(`${block.page}:${block.line} runs in a shell`, async () => assert.equal(await problemInShell(block), null))
  }

  describe('in TypeScript and JavaScript', () => {
    let compiled: ReturnType<typeof compile>
    before(() => {
      compiled = compile(blocks.filter(isProgram))
    })
    test('type-checks', () => assert.deepEqual(compiled.errors, []))
    for (const block of blocks.filter((each) => isProgram(each) && isRun(each))) {
      test(`${block.page}:${block.line} runs`, async () => {
        for (const stop of block.marks.has('stays up') ? ['SIGTERM', 'SIGINT'] : ['SIGTERM'])
          assert.equal(await problemRunning(block, process.execPath, [compiled.outputOf(block)], stop), null)
      })
    }
  })
})

const namesServer = ({ code }: CodeBlock) => /localhost:(?:5432|6379)/.test(code)
function withMarks(block: CodeBlock): CodeBlock {
  const marks = new Map<string, string>()
  if (takesLeases(block.code)) marks.set('setup', handlesShutdown(block) ? 'connected, staying up' : 'connected')
  if (handlesShutdown(block)) marks.set('stays up', '.')
  if (!(takesLeases(block.code) || namesServer(block)) || block.code.includes('.listen('))
    marks.set('not run', 'types only')
  return { ...block, code: withTestServers(block.code), marks }
}
/** The `@example` blocks in the source. */
const examples = readShipped()
  .flatMap(({ path, text }) => codeBlocks(path, text.replace(/^ *\* ?/gm, '')))
  .filter(isProgram)
  .map(withMarks)

/** Returns the names that no program in the sample shows. Comments and hidden code do not count. */
function withoutExample(names: readonly string[], usage: (name: string) => string, all = blocks): string[] {
  const programs = all.filter((block) => isProgram(block) && isInSample(block) && !block.marks.has('not run'))
  const code = programs.map((block) => block.code.replace(/(?:^| )\/\/ .*/gm, '')).join('\n')
  return names.filter((name) => !new RegExp(usage(name)).test(code))
}
const asMethod = (name: string) => `\\bleases\\.${name}\\(`

describe('an example that is run', () => {
  test('calls every public method of Leases', () => {
    const methods = Object.getOwnPropertyNames(Leases.prototype).filter((name) => name !== 'constructor')
    assert.ok(methods.includes('triggerJob'))
    assert.deepEqual(withoutExample(methods, asMethod, [...blocks, ...examples]), [])
  })

  test('sets each common option of a job', () => {
    const options =
      'timeZone retries onAlert onError onWarning recordErrors maxHoldMs catchUpMs jitterMs skipWhileRunning'
    assert.deepEqual(
      withoutExample([...options.split(' '), 'maxRunningJobs'], (name) => `\\b${name}(?::|,| })`),
      [],
    )
    assert.deepEqual(
      withoutExample(['@every'], (name) => `cron: '${name} `),
      [],
    )
  })

  test('control: is not a comment, hidden code, or a block that is not run', () => {
    const page = [
      '<!-- given: leases.hidden() -->\n```js\nleases.shown() // leases.comment()\n```',
      '<!-- not run: planted -->\n```js\nleases.skipped()\n```\n',
    ].join('\n\n')
    const names = ['hidden', 'comment', 'skipped']
    assert.deepEqual(withoutExample(['shown', ...names], asMethod, codeBlocks('planted.md', page)), names)
  })
})

test('the tests of the testing guide pass in Vitest', async () => {
  const guide = blocks.flatMap((block) => (block.page === TESTING_GUIDE && isProgram(block) ? block.code : [])).join('')
  assert.match(guide, /schedule\(leases,.*retries.*onAlert/)
  const cwd = writeFiles(join(directory, 'vitest'), { 'package.json': '{}', 'guide.test.js': guide })
  // Linked only here, because the compiler would check its declarations along with the examples.
  mkdirSync(join(cwd, 'node_modules'))
  symlinkSync(consumerTool('vitest'), join(cwd, 'node_modules/vitest'))
  assert.equal(await passedInVitest(cwd, '--testTimeout=60000'), guide.match(/^test\(/gm)?.length)
})

describe('the @example blocks in the source', () => {
  let compiled: ReturnType<typeof compile>
  before(() => {
    compiled = compile(examples)
  })

  test('type-check', () => {
    assert.ok(examples.length > 30)
    assert.deepEqual(compiled.errors, [])
  })

  test('are run for the functions that most programs use', () => {
    const calls = ['connect', 'check', 'run', 'tryRun', 'once', 'elect', 'schedule', 'advance', 'close']
    assert.deepEqual(
      withoutExample(calls, (name) => `\\b${name}\\(`, examples),
      [],
    )
  })

  for (const block of examples.filter(isRun))
    test(`${block.page}:${block.line} runs`, async () => {
      assert.equal(await problemRunning(block, process.execPath, [compiled.outputOf(block)]), null)
    })
})

describe('the examples in docs/api', () => {
  const printed = blocks.filter(
    ({ page, line }) => page.startsWith('docs/api/') && pages.get(page)?.split('\n')[line - 3] === 'Example:',
  )

  test('include every @example in the source', () => {
    const isPrinted = ({ code }: CodeBlock) =>
      printed.some((block) => code.split('\n\n').every((paragraph) => block.code.includes(paragraph)))
    assert.deepEqual(
      examples.filter((block) => !isPrinted(block)).map(({ page, line }) => `${page}:${line}`),
      [],
    )
  })

  test('type-check as printed', () => {
    assert.ok(printed.length > 30 && printed.every(({ marks }) => marks.size === 0))
    assert.deepEqual(compile(printed).errors, [])
  })
})

test("each URL in the README's list of stores grants a lease", async () => {
  const stores = [...withTestServers(pages.get('README.md') ?? '').matchAll(/^- \[.*\): `(.+)`$/gm)]
  assert.equal(stores.length, 6)
  const program = `import { connect } from 'holdfast/connect'
    for (const url of [${stores.map(([, url]) => url)}]) {
      const leases = await connect(url)
      await leases.run('stores', () => {})
      await leases.close()
    }`
  await run(process.execPath, ['--input-type=module', '-e', program], directory)
})

/** Finds relative links to missing files or headings. */
function brokenLinks(all: ReadonlyMap<string, string>): string[] {
  return [...all].flatMap(([page, text]) =>
    links(text).flatMap((link) => {
      if (/^[a-z]+:/.test(link)) return []
      const [path = '', anchor] = link.split('#')
      const target = path ? relative(root, join(root, dirname(page), decodeURI(path))) : page
      if (!all.has(target) && !existsSync(join(root, target))) return [`${page}: ${link}: no such file`]
      const heading = anchor === undefined || anchors(all.get(target) ?? '').has(anchor)
      return heading ? [] : [`${page}: ${link}: no such heading`]
    }),
  )
}

test('links between pages are valid', () => {
  assert.deepEqual(brokenLinks(pages), [])
})

describe('controls: this test can fail', () => {
  const only = (text: string) => {
    const [block] = codeBlocks('planted.md', text)
    assert.ok(block)
    return block
  }
  test('a command that fails', async () => {
    assert.match(
      (await problemInShell(only('```sh\nholdfast --no-such-option\n```\n'))) ?? '',
      /planted.md:1: ended with 64, not 0/,
    )
    assert.match((await problemInShell(only('```sh\nfalse\ntrue\n```\n'))) ?? '', /ended with 199/)
  })
  test('a command that is expected to fail but succeeds', async () => {
    assert.equal(await problemInShell(only('<!-- exits: 3 -->\n```sh\nexit 3\n```\n')), null)
    assert.match((await problemInShell(only('<!-- exits: 3 -->\n```sh\ntrue\n```\n'))) ?? '', /ended with 0, not 3/)
    assert.match(
      (await problemInShell(only('<!-- exits: 1 -->\n```sh\nfalse\nfalse\n```\n'))) ?? '',
      /ended with 199, not 1/,
    )
  })
  test('a program with type errors, and one that throws', async () => {
    const wrong = only("```ts\nimport { createLeases } from 'holdfast'\ncreateLeases(1)\n```\n")
    assert.equal(compile([wrong]).errors.length, 1)
    const throwing = only("<!-- given: const why = 'meant' -->\n\n```ts\nthrow new Error(why)\n```\n")
    const compiled = compile([throwing])
    assert.deepEqual(compiled.errors, [])
    assert.match(
      (await problemRunning(throwing, process.execPath, [compiled.outputOf(throwing)])) ?? '',
      /Error: meant/,
    )
  })
  test('a command that succeeds without its effect', async () => {
    assert.match((await problemInShell(only('<!-- prints: ^a$ -->\n```sh\necho ab\n```\n'))) ?? '', /did not print/)
    assert.match((await problemInShell(only('<!-- stays up: ran -->\n```sh\ntrue\n```\n'))) ?? '', /did not print/)
  })
  test('a program that stays up but does not shut down', async () => {
    const abrupt = only("<!-- stays up: ran -->\n```sh\nsh -c 'echo ran; exec sleep 60'\n```\n")
    assert.match((await problemInShell(abrupt)) ?? '', /ended with SIGTERM, not 0/)
  })
  test('a shutdown that leaves a server running', async () => {
    const lingering = only(`<!-- setup: leases -->
<!-- stays up: ran -->
\`\`\`js
process.once('SIGTERM', () => leases.close().then(() => setTimeout(process.exit, 100, 70).unref()))
console.log('ran')
\`\`\`
`)
    const program = compile([lingering]).outputOf(lingering)
    assert.match((await problemRunning(lingering, process.execPath, [program])) ?? '', /ended with 70, not 0/)
  })
  test('a link to a page or a heading that is not there', () => {
    const planted = new Map([['docs/a.md', '# A b, `c`\n[x](b.md) [y](#a-b-c) [z](#d) [r](../README.md)\n']])
    assert.deepEqual(brokenLinks(planted), ['docs/a.md: b.md: no such file', 'docs/a.md: #d: no such heading'])
  })
})
