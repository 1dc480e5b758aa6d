/** Versions of Node.js and the servers that come from conda-forge. `npm run test:setup` installs them. */
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

export const TOOLCHAINS = {
  /** These two are too old, and must be refused. Version 20 also runs 0.10.0 with the SQLite driver that it shipped. */
  node20: { program: 'node', packages: ['nodejs=20'] },
  node24: { program: 'node', packages: ['nodejs=24'] },
  /** The lowest version that `engines` allows. */
  node26: { program: 'node', packages: ['nodejs=26.1'] },
  redis72: { program: 'redis-server', packages: ['redis-server=7.2.4'] },
  redis8: { program: 'redis-server', packages: ['redis-server=8'] },
  valkey9: { program: 'valkey-server', packages: ['valkey-server=9'] },
  postgres14: { program: 'postgres', packages: ['postgresql=14'] },
  postgres18: { program: 'postgres', packages: ['postgresql=18'] },
  mysql8: { program: 'mysqld', packages: ['mysql-server=8.4', 'mysql-client=8.4'] },
  mysql9: { program: 'mysqld', packages: ['mysql-server=9', 'mysql-client=9'] },
  kubernetes: { program: 'kube-apiserver', packages: ['kubernetes-server=1.34'] },
  mongodb: { program: 'mongod', packages: ['mongodb=8'] },
} as const

export type Toolchain = keyof typeof TOOLCHAINS

/** Outside the home directory, because PostgreSQL runs as a different user when the tests run as root. */
export const TOOLS_DIRECTORY = process.env.HOLDFAST_TEST_TOOLS ?? `/var/tmp/holdfast-test-tools-${process.getuid?.()}`

export function isInstalled(name: Toolchain): boolean {
  return existsSync(join(TOOLS_DIRECTORY, name, 'bin', TOOLCHAINS[name].program))
}

/** Returns the `bin` directory of a toolchain, and throws if it is not installed. */
export function toolchainBin(name: Toolchain): string {
  if (!isInstalled(name)) throw new Error(`${name} is not installed in ${TOOLS_DIRECTORY}. Run: npm run test:setup`)
  return join(TOOLS_DIRECTORY, name, 'bin')
}

/** Whether a directory in `tools` has installed the exact versions that its package.json names. */
export function hasPinnedPackages(directory: string): boolean {
  const read = (path: string) => JSON.parse(readFileSync(join(path, 'package.json'), 'utf8'))
  return Object.entries<string>(read(directory).dependencies).every(([name, pin]) => {
    const path = join(directory, 'node_modules', name)
    // An alias is pinned as `npm:name@version`, and a manifest may write its version with a `v`.
    return existsSync(join(path, 'package.json')) && read(path).version.replace(/^v/, '') === pin.split('@').at(-1)
  })
}
