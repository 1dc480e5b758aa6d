/** Runs Prisma 6's schema commands with its WebAssembly engine, because its native engine is not on npm. */
import { execFile } from 'node:child_process'
import { writeFiles } from '../host/packaging.js'

/** Prisma's adapter rejects the types of the system catalogue, and drops its shadow database while still connected. */
const adapter = (url: string): string => `
  import { createRequire } from 'node:module'
  const require = createRequire(import.meta.url)
  const { PrismaPg } = require('@prisma/adapter-pg')
  const Result = createRequire(require.resolve('@prisma/adapter-pg'))('pg/lib/result.js')

  const TEXT_TYPES = { 18: 25, 19: 25, 1002: 1009, 1003: 1009 }
  const { addFields } = Result.prototype
  Result.prototype.addFields = function (fields) {
    for (const field of fields) field.dataTypeID = TEXT_TYPES[field.dataTypeID] ?? field.dataTypeID
    addFields.call(this, fields)
  }

  const open = (connectionString) => new PrismaPg({ connectionString, allowExitOnIdle: true })
  export const adapter = async () => Object.assign(open('${url}'), {
    async connectToShadowDb() {
      const name = 'shadow_' + crypto.randomUUID().slice(0, 8)
      await (await open('${url}').connect()).executeScript('CREATE DATABASE ' + name)
      return open(new URL(name, '${url}').href).connect()
    },
  })`

/** Writes a project into `directory`, and returns a function that runs a command there and resolves to its output. */
export function prismaProject(directory: string, url: string, settings = '', column = '') {
  writeFiles(directory, {
    'adapter.mjs': adapter(url),
    'prisma.config.ts': `import { adapter } from './adapter.mjs'
      const settings = { ${settings} }
      export default { ...settings, experimental: { ...settings.experimental, adapter: true }, engine: 'js', adapter }`,
    // With any other engine type, the CLI would download a query engine.
    'schema.prisma': `generator client {
        provider = "prisma-client"
        output = "client"
        engineType = "client"
      }
      datasource db {
        provider = "postgresql"
        url = "${url}"
      }
      model invoices {
        id Int @id
        note String?
        ${column}
      }`,
  })
  const env = { PATH: process.env.PATH, HOME: directory, CHECKPOINT_DISABLE: '1', NO_COLOR: '1' }
  return (...args: string[]): Promise<string> =>
    new Promise((resolve) => {
      const command = ['node_modules/prisma/build/index.js', ...args, '--skip-generate']
      const child = execFile(
        process.execPath,
        command,
        { cwd: directory, env, timeout: 60_000 },
        (_error, stdout, stderr) => resolve(stdout + stderr),
      )
      // With this engine, the command often does not exit after it has succeeded.
      child.stdout.on('data', (text) => /(?:now|Already) in sync/.test(text) && child.kill('SIGKILL'))
    })
}
