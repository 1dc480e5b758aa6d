/**
 * Moves the pins of the SQL drivers and the ORMs to their latest releases, in the manifests and the lock files. It runs
 * before anything is installed or built.
 */
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'

/**
 * By directory, the packages to move. The tests use several major versions of Prisma, so those name theirs. The
 * packages of an inner list require each other at exactly one version, and get the latest that all of them have.
 */
const PACKAGES = {
  '.': ['drizzle-orm', 'knex', 'kysely', 'mysql2', 'pg'],
  'tools/consumers': [
    '@prisma/adapter-mariadb@7',
    '@prisma/adapter-pg@7',
    '@prisma/client@7',
    'drizzle-orm',
    'postgres',
  ],
  'tools/orms': [
    ['core', 'mariadb', 'migrations', 'mysql', 'postgresql'].map((name) => `@mikro-orm/${name}`),
    ...['', '-adapter-prisma', '-adapter-typeorm'].map((suffix) => `@nestjs-cls/transactional${suffix}`),
    ...['@nestjs-cls/transactional-adapter-drizzle-orm', 'nestjs-cls', '@prisma/client@7', '@prisma/orm-postgres'],
    ...['@sequelize/core', '@sequelize/postgres', 'sequelize', 'drizzle-orm', 'typeorm', 'typeorm-transactional'],
  ],
}

const npm = (cwd, ...args) => execFileSync('npm', args, { cwd, encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] })

const byVersion = new Intl.Collator('en', { numeric: true }).compare

/** For a range, npm lists every version in it. */
const latestOf = (spec) => [JSON.parse(npm('.', 'view', '--json', spec, 'version'))].flat().sort(byVersion).at(-1)

for (const [directory, specs] of Object.entries(PACKAGES)) {
  const file = `${directory}/package.json`
  const manifest = JSON.parse(readFileSync(file, 'utf8'))
  const lists = [manifest.dependencies, manifest.devDependencies, ...Object.values(manifest.overrides ?? {})]
  for (const family of specs.map((each) => [each].flat())) {
    const [version] = family.map(latestOf).sort(byVersion)
    for (const name of family.map((spec) => spec.replace(/@\d+$/, ''))) {
      for (const pins of lists) if (pins?.[name]) pins[name] = version
      console.log(`${directory}: ${name} ${version}`)
    }
  }
  writeFileSync(file, `${JSON.stringify(manifest, null, 2)}\n`)
  npm(directory, 'install', '--package-lock-only', '--ignore-scripts', '--no-audit')
}
