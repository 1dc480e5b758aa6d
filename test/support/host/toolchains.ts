/** Versions of Node.js and the servers that come from conda-forge. `npm run test:setup` installs them. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'

export const TOOLCHAINS = {
  /** Runs the releases up to 0.10.0 with the SQLite driver that they shipped. This version must refuse it. */
  node20: { program: 'node', packages: ['nodejs=20'] },
  node24: { program: 'node', packages: ['nodejs=24'] },
  /** The lowest version that `engines` allows. */
  node26: { program: 'node', packages: ['nodejs=26.1'] },
  redis72: { program: 'redis-server', packages: ['redis-server=7.2.4'] },
  redis8: { program: 'redis-server', packages: ['redis-server=8'] },
  valkey9: { program: 'valkey-server', packages: ['valkey-server=9'] },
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
