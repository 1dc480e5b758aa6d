/** Loads postgres.js and Prisma from tools/consumers. They are typed here, so the build does not depend on them. */
import { createRequire } from 'node:module'
import { consumerTool } from './packaging.js'

const load = createRequire(consumerTool('@prisma'))

export interface PostgresJs {
  unsafe(text: string, values?: unknown[]): Promise<unknown[]>
  begin<T>(work: (transaction: PostgresJs) => Promise<T>): Promise<T>
  end(): Promise<void>
}

export interface Prisma {
  $queryRawUnsafe(text: string, ...values: unknown[]): Promise<unknown>
  $transaction<T>(work: (transaction: Prisma) => Promise<T>, options: { maxWait: number; timeout: number }): Promise<T>
  $disconnect(): Promise<void>
}

/** Creates a postgres.js client that converts column names to camel case, as many applications configure it. */
export function postgresJs(url: string, options: object = {}): PostgresJs {
  const loaded = load('postgres')
  const postgres = loaded.default ?? loaded
  return postgres(url, { transform: postgres.camel, ...options })
}

/**
 * Creates a Prisma client from Prisma's own runtime, query compiler and driver adapter. This replaces
 * `prisma generate`, because the Prisma CLI downloads an engine from outside the npm registry. `models` has the
 * body of each model in the schema, with scalar fields only.
 */
export function prismaClient(url: string, models: Record<string, string> = {}, adapterOptions?: object): Prisma {
  const declarations = Object.entries(models).map(([name, body]) => `model ${name} {\n${body}\n}\n`)
  const dataModel = Object.entries(models).map(([model, body]) => [
    model,
    { fields: [...body.matchAll(/^ *(\w+) +(\w+)/gm)].map(([, name, type]) => ({ name, type, kind: 'scalar' })) },
  ])
  const provider = url.startsWith('mysql:') ? 'mysql' : 'postgresql'
  const compiler = `@prisma/client/runtime/query_compiler_fast_bg.${provider}`
  const PrismaClient = load('@prisma/client/runtime/client').getPrismaClient({
    activeProvider: provider,
    clientVersion: load('@prisma/client/package.json').version,
    engineVersion: '',
    previewFeatures: [],
    inlineSchema: `datasource db {\n  provider = "${provider}"\n}\n${declarations.join('')}`,
    runtimeDataModel: { models: Object.fromEntries(dataModel), enums: {}, types: {} },
    parameterizationSchema: { strings: [], graph: 'AAAA' },
    compilerWasm: {
      importName: './query_compiler_fast_bg.js',
      getRuntime: async () => load(`${compiler}.js`),
      getQueryCompilerWasmModule: () =>
        Reflect.get(globalThis, 'WebAssembly').compile(Buffer.from(load(`${compiler}.wasm-base64.js`).wasm, 'base64')),
    },
  })
  const adapter =
    provider === 'mysql'
      ? new (load('@prisma/adapter-mariadb').PrismaMariaDb)(url, adapterOptions)
      : new (load('@prisma/adapter-pg').PrismaPg)({ connectionString: url }, adapterOptions)
  // By default, Prisma ends a transaction after 5 s. On a busy machine, a test can pause a holder for longer.
  return new PrismaClient({ adapter, transactionOptions: { maxWait: 120_000, timeout: 120_000 } })
}
